"""The nodes of a cluster: sends a request to one after another, until there is a response or no time left.

    response                                   ─► return it
    refused by the rules, malformed, forbidden ─► return the error
    overloaded                                 ─► the same node, after the delay that it asks for
    unavailable, no connection                 ─► the next node
    credential refused, and its file is newer  ─► the same node, within the same attempt
    of another cluster                         ─► the next node
    cut, silent, or no response of ours        ─► the next node; the request is now in doubt

A read first makes one short attempt at a read endpoint, if there is any. That attempt and its error don't count.

Invariants
* A retry has the same ids and the same content, byte for byte, unless the dispatcher has divided the request.
* Every request names the client's cluster. A client without a cluster id sends only reads (`_base.py`).
* Every request ends by its deadline, unless a DNS lookup hangs while no thread can be started.

Not here: what doubt means for the outcome of a call (`_dispatcher.py`).
"""

from __future__ import annotations

import http.client
import json
import math
import random
import time
from collections.abc import Mapping, Sequence
from typing import Any

from ._calls import Call, milliseconds
from ._connection import NotSent
from ._errors import Error, HistoryChanged, InvalidRequest, NotAllowed, Overloaded, Unavailable
from ._hook import Attempt, AttemptHook, Observation
from ._node import Node
from ._read_endpoints import REPLICA_WAIT_MAX, ReadEndpoints
from ._records import StepRefusal
from ._refused import refusal
from ._request import Request
from ._resolver import Resolver
from ._schema import Reason
from ._tls import TlsSource
from ._token import TokenSource

#: The most attempts of a request that reach a node: one for each of a small cluster.
_ATTEMPTS_MAX = 3
#: The bounds of the random pauses, in seconds: the longest is about as long as an election takes.
_PAUSE_MIN = 0.02
_PAUSE_MAX = 0.5
#: An overload always causes a pause, because the dispatcher divides a mixed request during that pause. In seconds.
_RETRY_AFTER_MIN = 0.001
#: How long a failed node is avoided, on average: about as long as a restart takes.
_AVOIDED_FOR = 5.0
#: The outcome of a request that no read replica has served.
_ASK_VOTERS = object()

_encode = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode


class _Failed(Exception):
    """An attempt that may be followed by another one."""

    #: The limit that an overloaded node names.
    limit: str | None = None

    def __init__(
        self, error: Overloaded | Unavailable, *, in_doubt: bool = False, reached: bool = True, at_fault: bool = True
    ):
        #: The request's error if this was the last attempt and nothing was done.
        self.error = error
        #: Whether the request may have been carried out.
        self.in_doubt = in_doubt
        #: Whether there was a connection.
        self.reached = reached
        #: Whether other requests should avoid the node.
        self.at_fault = at_fault


class _NoResponse(_Failed):
    """An attempt whose connection was cut, or stayed silent."""


class _WrongCluster(Exception):
    """A node has done nothing, because the request didn't name the node's cluster."""


class Absent(InvalidRequest):
    """A node has read its state, and the record isn't there. Any other 404 may be a proxy's."""

    def __init__(self, message: str, stored: Mapping[str, Any] | None):
        super().__init__("id", message)
        #: The stored refusal, if the record is a transaction whose payment or hold was refused.
        self.refusal = StepRefusal.from_json(stored) if stored else None


class Cluster:
    """The nodes as one process sees them. Thread-safe."""

    def __init__(
        self,
        addresses: Sequence[str],
        read_addresses: Sequence[str],
        tls: TlsSource,
        token: TokenSource,
        read_token: TokenSource,
        cluster_id: str | None,
        attempt_timeout: float,
        on_attempt: AttemptHook | None,
    ):
        resolver = Resolver()
        self.nodes = [Node(address, resolver, tls, attempt_timeout, "nodes") for address in addresses]
        self._read_endpoints = ReadEndpoints(read_addresses, resolver, tls, attempt_timeout)
        if not self.nodes:
            raise InvalidRequest("nodes", "is empty")
        _check_encrypted(token, self.nodes)
        _check_encrypted(read_token, self._read_endpoints.nodes)
        if read_addresses:
            _check_read_token(token.current(), read_token.current())
        self._tls = tls
        self._token = token
        self._read_token = read_token
        self._cluster_header = f"jangbu-cluster-id: {cluster_id}\r\n" if cluster_id else ""
        self.attempt_timeout = attempt_timeout
        self._on_attempt = on_attempt

    def close(self) -> None:
        """Closes the idle connections, and ends the waits for a connection."""
        for node in self.nodes + self._read_endpoints.nodes:
            node.close()

    def send(self, request: Request) -> Any:
        """Blocks until the request has a result or an `Error`, and returns either.

        If `request.is_paused` afterwards, the error isn't final: the request is to be sent again after the pause.
        """
        outcome = self._try_replica(request)
        return self._send_to_voters(request) if outcome is _ASK_VOTERS else outcome

    def _try_replica(self, request: Request) -> Any:
        """Makes a read's first attempt at a read endpoint. Returns the result, `Absent` or `_ASK_VOTERS`."""
        if request.is_write or request.is_long_poll or request.tries:
            return _ASK_VOTERS
        node = self._read_endpoints.next_node()
        sent_at = time.monotonic()
        wait = min(REPLICA_WAIT_MAX, (request.ends_at() - sent_at) / 4)
        if not node or wait <= 0:
            return _ASK_VOTERS

        self._tls.current()  # reloads the files if that is due
        try:
            outcome = self._exchange(node, request, self._read_token.current(), sent_at + wait)
        except (_Failed, _WrongCluster):
            self._read_endpoints.note_failure(node, time.monotonic() - sent_at)
            return _ASK_VOTERS
        if isinstance(outcome, Error) and not isinstance(outcome, Absent):
            if request.status == 401:
                self._read_token.reload()
            request.status = None  # only a voter's error is final
            return _ASK_VOTERS
        return outcome

    def _send_to_voters(self, request: Request) -> Any:
        """Makes attempts on one voter after another, and returns what `send` does."""
        node = request.node or self._pick(request.tries)
        if request.error and time.monotonic() >= request.retries_end_at():
            return request.error  # the retry has waited too long for a slot

        while True:
            time_limit = self._wait_ends_at(request) - time.monotonic()
            if time_limit <= 0:
                return Unavailable("timed out")
            request.tries[node] += 1
            try:
                return self._attempt(node, request)
            except _Failed as failed:
                if failed.reached:
                    request.attempts += 1
                failed.error.__cause__ = failed.__cause__
                if failed.in_doubt:
                    request.note_doubt(failed.error)

                if isinstance(failed.error, Overloaded):
                    # One call with a repeated id can exceed this limit for its whole batch. With a final status, the
                    # dispatcher sends the calls again singly.
                    if len(request.tickets) > 1 and failed.limit == "tenant_lookups":
                        request.status = 429
                        return failed.error
                    # Callers that were refused together must not return together.
                    pause = max(failed.error.retry_after, _RETRY_AFTER_MIN) * (1 + random.random())
                else:
                    self._avoid_if_at_fault(node, request, failed, time_limit)
                    node = self._pick(request.tries)
                    pause = _pause(sum(request.tries.values()) - len(self.nodes))
                    if request.is_late(self.attempt_timeout) and request.is_mixed():
                        # A pause returns the request to the dispatcher, which divides it.
                        pause = max(pause, _RETRY_AFTER_MIN)

                if request.attempts >= _ATTEMPTS_MAX or time.monotonic() + pause >= request.retries_end_at():
                    return failed.error
                request.node = node
                request.error = failed.error

            request.pause(pause)
            if request.is_paused:
                return request.error

    def _avoid_if_at_fault(self, node: Node, request: Request, failed: _Failed, time_limit: float) -> None:
        """Makes requests prefer other nodes for a while, if this node has caused the attempt's failure."""
        # A node isn't to blame for the time that the request has spent in the queue.
        had_time = time_limit >= min(self.attempt_timeout, request.timeout / 3) / 2
        if failed.at_fault and had_time and not request.is_cancelled():
            node.avoided_until = time.monotonic() + _AVOIDED_FOR * (0.5 + random.random())
            if isinstance(failed, _NoResponse):
                # What has ended one connection, such as a NAT's failover, has probably ended the idle ones too.
                node.close_idle()

    def _pick(self, tries: Mapping[Node, int]) -> Node:
        """Returns the node that was tried least often. A tie goes to the first node that is avoided least long."""
        now = time.monotonic()
        return min(self.nodes, key=lambda node: (tries[node], max(node.avoided_until, now)))

    def _wait_ends_at(self, request: Request) -> float:
        """Returns the deadline of a wait that begins now, for a connection or for a response."""
        time_limit = self.attempt_timeout + request.wait
        if request.attempts == 0 and not request.is_long_poll:
            # A hung node must leave time for a retry.
            time_limit = min(time_limit, request.timeout / 3)
        return min(time.monotonic() + time_limit, request.ends_at())

    def _attempt(self, node: Node, request: Request) -> Any:
        """Sends the request to one node: again with a reloaded credential. Raises `_Failed`."""
        if node.avoided_until:
            # One request tests the node; the others stay away until it has answered.
            node.avoided_until = max(node.avoided_until, time.monotonic() + _AVOIDED_FOR)
        while True:
            sent_token = self._token.current()
            sent_tls = self._tls.current()
            try:
                outcome = self._exchange(node, request, sent_token)
                if request.status != 401:
                    return outcome
                if self._token.reload() == sent_token and self._tls.reload() is sent_tls:
                    return outcome
                request.status = None  # the refusal of an old credential isn't final
            except _WrongCluster as refused:
                request.unseal()
                message = f"{node.address}: {refused}"
                request.note_wrong_cluster(message)
                raise _Failed(Unavailable(message)) from None

    def _exchange(self, node: Node, request: Request, token: str, ends_by: float = math.inf) -> Any:
        """Sends the request once, and returns its result or its final error. Raises `_Failed` or `_WrongCluster`."""
        observed = self._observe(node, request)
        connect_ends_at = min(self._wait_ends_at(request), ends_by)
        try:
            with observed, node.connection(connect_ends_at, request.is_long_poll, request.is_cancelled) as connection:
                # The response gets its full time. Otherwise a connection that came late would be lost to a timeout.
                ends_at = min(self._wait_ends_at(request), ends_by)
                call = request.seal()
                if not call:
                    return Unavailable("timed out")
                head = self._head(node, call, token, ends_at) + observed.header_lines
                data = b"" if call.body is None else _encode(call.body).encode()
                status, content_type, content = connection.exchange(head, data, ends_at)
                observed.status = status
                node.responded_at = time.monotonic()
                try:
                    outcome = _outcome(node, call, status, content_type, content)
                except (ValueError, TypeError, LookupError, AttributeError) as invalid:
                    # The response to this request may still come, and the next request would take it for its own.
                    connection.will_close = True
                    outcome = _foreign_response(node, status, content_type, invalid)
        except NotSent as error:
            # An overloaded node refuses new connections, and goes on serving those that it has.
            is_responding = time.monotonic() - node.responded_at < self.attempt_timeout
            raise _Failed(Unavailable(f"{node.address}: {error}"), reached=False, at_fault=not is_responding) from error
        except (OSError, http.client.HTTPException) as error:
            message = f"{node.address}: no response: {str(error) or type(error).__name__}"
            raise _NoResponse(Unavailable(message), in_doubt=True) from error
        if isinstance(outcome, (_Failed, _WrongCluster)):
            raise outcome
        node.avoided_until = 0.0
        request.status = status
        return outcome

    def _observe(self, node: Node, request: Request) -> Observation:
        """Calls the application's hook, if there is one, for the request's next exchange."""
        observed = Observation()
        if self._on_attempt is not None:
            call = request.planned()
            path, _, _ = call.path.partition("?")
            request.observed_count += 1
            observed.begin(self._on_attempt, Attempt(node.url, call.method, path, request.observed_count))
        return observed

    def _head(self, node: Node, call: Call[Any], token: str, ends_at: float) -> str:
        """Returns the request line and the headers, except those that the connection adds."""
        path = call.path
        if not call.is_long_poll:
            # The node gives up a little earlier, so that its response arrives: it knows whether anything was done.
            node_timeout = (ends_at - time.monotonic()) * 0.9
            separator = "&" if "?" in path else "?"
            path += f"{separator}timeout={milliseconds(node_timeout)}"
        request_line = f"{call.method} {path} HTTP/1.1\r\n"
        return f"{request_line}Host: {node.address}\r\n{_headers(token)}{self._cluster_header}"


def _check_encrypted(token: TokenSource, receivers: Sequence[Node]) -> None:
    if token.current() and any(node.is_plain for node in receivers):
        raise InvalidRequest(token.setting, "would be sent in plain text: use https")


def _check_read_token(token: str, read_token: str) -> None:
    """Checks that a client with read endpoints has either two different tokens, or none."""
    if token and read_token in ("", token):
        raise InvalidRequest(
            "read_token",
            "must be a separate token with only the reader role, "
            "because a read replica could replay the client's own token against a voter",
        )
    if read_token and not token:
        raise InvalidRequest("read_token", "can be set only if the client also has its own token")


def _headers(token: str) -> str:
    authorization = f"Authorization: Bearer {token}\r\n" if token else ""
    return f"Accept: application/json\r\nContent-Type: application/json\r\n{authorization}"


def _outcome(node: Node, call: Call[Any], status: int, content_type: str, content: bytes) -> Any:
    """Returns the call's result, or what `_error` returns. Raises if this is not a node's response to the call."""
    body = json.loads(content)
    # A 409 or 422 with results means that every event or step was refused.
    if status in (200, 201) or (status in (409, 422) and "results" in body):
        return call.parse(body)
    # The problem of a refused step is also the step's result, whose status is in `reason`.
    if call.is_step and body.get("done") == "not_by_this_call":
        return call.parse({**body, "status": body["reason"]})
    if call.is_group and body.get("done") == "not_by_this_call":
        raise ValueError("the refusal has no results")
    if not call.is_subject_of(body):
        raise ValueError("the error belongs to a different request")
    return _error(node, status, content_type, body)


def _foreign_response(node: Node, status: int, content_type: str, invalid: Exception) -> Error | _Failed:
    """Returns what follows from a proxy's own response, or from the response to another request."""
    if status == 413:
        advice = "send smaller requests with the same ids, or raise the proxy's limit"
        return InvalidRequest("body", f"is too large for a proxy (HTTP 413): {advice}")
    message = f"{node.address}: HTTP {status} {content_type} is not a valid node response to this request: {invalid}"
    failed = _Failed(Unavailable(message), in_doubt=True)
    failed.__cause__ = invalid
    return failed


def _error(node: Node, status: int, content_type: str, problem: Mapping[str, Any]) -> Error | _Failed | _WrongCluster:
    """Returns the error that a node reports. Only an `Error` is final."""
    reason = problem["reason"]
    # `done` is `not_by_this_call` if the ledger's rules refuse the request, and `no` if the node did nothing.
    # Any other value leaves the outcome unknown.
    done = problem["done"]
    if content_type != "application/problem+json":
        raise ValueError("unexpected content type")
    message = problem.get("detail") or problem.get("title") or reason
    if done == "not_by_this_call":
        return refusal(reason, message)
    if done != "no":
        at_fault = reason != Reason.OUTCOME_UNKNOWN
        return _Failed(Unavailable(f"{node.address}: {message}"), in_doubt=True, at_fault=at_fault)
    if reason == Reason.OVERLOADED:
        failed = _Failed(Overloaded(problem.get("retry_after_ms", 500) / 1000, message), at_fault=False)
        failed.limit = problem.get("limit")
        return failed
    if reason == Reason.WRONG_CLUSTER:
        return _WrongCluster(message)
    if reason == Reason.HISTORY_CHANGED:
        return HistoryChanged(problem["last_common"], message)
    if status >= 500 or status in (408, 429):
        return _Failed(Unavailable(f"{node.address}: {message} ({reason})"))
    if status in (401, 403):
        return NotAllowed(reason, message)
    if status == 404 and "read_at" in problem:
        return Absent(message, problem.get("refusal"))
    return InvalidRequest(problem.get("field", ""), message)


def _pause(retries_after_first_round: int) -> float:
    """Returns the random pause before the next attempt, in seconds: none until each node was tried once."""
    if retries_after_first_round < 0:
        return 0.0
    return random.random() * min(_PAUSE_MAX, _PAUSE_MIN * 2 ** min(retries_after_first_round, 10))
