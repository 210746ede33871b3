"""What the blocking and the asynchronous client share: their settings, their ids, and a dispatcher for each process."""

from __future__ import annotations

import copy
import inspect
import os
import re
import ssl
from collections.abc import Sequence
from typing import Any, TypeVar

from ._calls import Call
from ._cluster import Cluster
from ._cluster_id import configured_cluster_id, missing_cluster_id
from ._dispatcher import Dispatcher
from ._errors import InvalidRequest
from ._hook import AttemptHook
from ._ids import IdGenerator
from ._request import Ticket
from ._tls import TlsSource
from ._token import TokenSource

Self = TypeVar("Self", bound="BaseClient")

#: The environment variable of each setting that `from_env` reads, apart from the nodes.
_VARIABLES = {
    "ca": "JANGBU_CA",
    "certificate": "JANGBU_CERT",
    "key": "JANGBU_KEY",
    "token": "JANGBU_TOKEN",
    "token_file": "JANGBU_TOKEN_FILE",
}


class BaseClient:
    def __init__(
        self,
        nodes: Sequence[str],
        *,
        read_endpoints: Sequence[str] = (),
        token: str | None = None,
        token_file: str | os.PathLike[str] | None = None,
        read_token: str | None = None,
        read_token_file: str | os.PathLike[str] | None = None,
        ca: str | None = None,
        certificate: str | None = None,
        key: str | None = None,
        cluster_id: str | None = None,
        timeout: float = 10.0,
        attempt_timeout: float = 2.0,
        read: str = "linearizable",
        batching: bool = True,
        batches_max: int = 2,
        connections_max: int = 16,
        queue_max: int = 10_000,
        on_attempt: AttemptHook | None = None,
    ):
        """Validates the settings and reads the configured files. Connections are opened lazily.

        nodes: each node's `listen.api` address as host:port. The first is preferred. `http://host:port` disables TLS.
        read_endpoints: the addresses of read replicas. Reads go there first and fall back to `nodes` after any failure.
        token: the bearer token that is sent with each request to `nodes`. Not allowed with `http://`.
        read_token: a reader token for `read_endpoints`, which never receive `token`. Required if both of those are set.
        token_file, read_token_file: a file to use instead of either token. It is reloaded when it changes.
        ca: the PEM file of the cluster's own CA.
        certificate, key: the PEM files of a client certificate. Like `ca`, they are reloaded when they change.
        cluster_id: the only cluster that the client may use. The default is `JANGBU_CLUSTER_ID`. Writes require an id.
        timeout: the time limit for a call, in seconds, including queueing time.
        attempt_timeout: how long an attempt waits for a connection, and then for its response, in seconds. The first
            attempt waits for at most a third of `timeout`.
        read: `linearizable`, `local`, or a maximum staleness such as `500ms`.
        batching: whether concurrent steps, transfers and account lookups are batched into shared requests.
        batches_max: the maximum number of requests in flight for each kind of batch.
        connections_max: the maximum number of requests in flight, and of connections per node, excluding long polls.
        queue_max: the maximum number of calls waiting to be sent or retried. Further calls raise `Overloaded`. The
            limit is doubled for captures, posts, voids and control transfers.
        on_attempt: a hook that is called with an `Attempt` before each HTTP request, and may add headers such as
            `traceparent`. It may return a callback, which receives `(status, error)` when the attempt finishes. Both
            run in a copy of the caller's `contextvars`, or in an empty context for a batch. They may run on any thread
            and must not block.
        """
        if on_attempt is not None and (not callable(on_attempt) or inspect.iscoroutinefunction(on_attempt)):
            raise InvalidRequest("on_attempt", "must be a non-async function")
        if key and not certificate:
            raise InvalidRequest("certificate", "is required with a key")
        if not re.fullmatch(r"[\w.]+", read, re.ASCII):
            raise InvalidRequest("read", "must be linearizable, local, or a duration such as 500ms")
        _check_count("batches_max", batches_max, 1)
        _check_count("connections_max", connections_max, 1)
        _check_count("queue_max", queue_max, 0)
        _check_seconds("timeout", timeout)
        _check_seconds("attempt_timeout", attempt_timeout)
        own_token = TokenSource("token", token, token_file)
        replica_token = TokenSource("read_token", read_token, read_token_file)
        first_tls = TlsSource(ca, certificate, key)
        addresses = [nodes] if isinstance(nodes, str) else list(nodes)
        read_addresses = [read_endpoints] if isinstance(read_endpoints, str) else list(read_endpoints)
        cluster_id = configured_cluster_id(cluster_id)

        def new_dispatcher() -> Dispatcher:
            # gevent's patch replaces the class, and breaks older contexts. Only then must the files be read, because
            # a child process may have lost the right to read them.
            is_usable = type(first_tls.last()) is ssl.SSLContext
            tls = first_tls if is_usable else TlsSource(ca, certificate, key)
            cluster = Cluster(
                addresses, read_addresses, tls, own_token, replica_token, cluster_id, attempt_timeout, on_attempt
            )
            return Dispatcher(cluster, read, batching, batches_max, connections_max, queue_max)

        self._new_dispatcher = new_dispatcher
        self._dispatchers = {_runtime(): self._new_dispatcher()}
        self._timeout = timeout
        self._read = read
        self._may_write = cluster_id is not None
        self._ids = IdGenerator()

    @classmethod
    def from_env(cls: type[Self], **settings: Any) -> Self:
        """Returns a client for the comma-separated nodes in `JANGBU_HTTP_ENDPOINTS`, which `jangbu dev env` sets.

        It also reads `JANGBU_CA`, `JANGBU_CERT`, `JANGBU_KEY`, `JANGBU_TOKEN`, `JANGBU_TOKEN_FILE` and
        `JANGBU_CLUSTER_ID`, unless they are empty. `settings` are passed to the constructor, and take precedence.
        """
        nodes = os.getenv("JANGBU_HTTP_ENDPOINTS", "").replace(",", " ").split()
        if not nodes:
            advice = 'for a development cluster, run eval "$(jangbu dev env)"'
            raise InvalidRequest("JANGBU_HTTP_ENDPOINTS", f"is not set; {advice}")
        found: dict[str, Any] = {setting: os.getenv(variable) or None for setting, variable in _VARIABLES.items()}
        return cls(nodes, **(found | settings))

    def with_timeout(self: Self, timeout: float) -> Self:
        """Returns a client with a different timeout, in seconds.

        The two clients share all other settings and state. Closing either one closes both.
        """
        _check_seconds("timeout", timeout)
        client = copy.copy(self)
        client._timeout = timeout
        return client

    def next_id(self) -> int:
        """Returns a new account or transfer id, greater than all of this client's earlier ids. Store it before use."""
        return self._ids.next()

    def _ticket(self, call: Call[Any], waiter: Any) -> Ticket:
        """Returns the ticket of a new call. Raises if the call is a write, and the client has no cluster id."""
        if not self._may_write and call.is_write:
            raise missing_cluster_id()
        return Ticket(call, self._timeout, waiter)

    def _dispatcher(self) -> Dispatcher:
        """Returns the dispatcher of this process, and creates it on first use.

        After a fork, the child must not use the parent's connections, send its calls, or wait for its threads.
        """
        runtime = _runtime()
        if runtime not in self._dispatchers:
            # If two threads get here at once, `setdefault` keeps the first one's dispatcher.
            self._dispatchers.setdefault(runtime, self._new_dispatcher())
        return self._dispatchers[runtime]


def _runtime() -> tuple[int, type]:
    """Returns a value that changes with a fork, and with gevent's patch. Older locks and sockets are useless then."""
    return os.getpid(), ssl.SSLContext


def _check_count(name: str, value: int, least: int) -> None:
    if type(value) is not int or value < least:
        raise InvalidRequest(name, f"must be an int of at least {least}")


def _check_seconds(name: str, value: float) -> None:
    if type(value) not in (int, float) or not 0 < value <= 86_400:
        raise InvalidRequest(name, "must be a number of seconds, greater than 0 and at most one day")
