"""A client of a cluster: makes each call on one node after another, until there is a response or no time left.

    answer                                     ─► return it
    refused by the rules, malformed, forbidden ─► raise it
    overloaded                                 ─► the same node, after the delay that it asks for
    unavailable, no connection                 ─► the next node
    cut, silent, or no response of ours          ─► the next node; the call is now in doubt

Invariants
* A retry has the same ids and the same content, byte for byte.
* A call in doubt never ends with an error that says that nothing was done.
* Every call ends by its time limit, unless the system's resolver of host names hangs.
"""

from __future__ import annotations

import http.client
import json
import random
import re
import ssl
import time
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from itertools import islice
from typing import Any, Callable, TypeVar, Union
from urllib.parse import urlencode

from ._errors import AT_LIMIT, InvalidRequest, NotAllowed, OutcomeUnknown, Overloaded, Refused, Unavailable
from ._ids import IdGenerator
from ._node import Node, NotSent
from ._records import Account, BalanceAt, Created, Events, Transfer, checked_int, checked_text, nanoseconds

T = TypeVar("T")
R = TypeVar("R", Account, Transfer)
Filter = Union[int, bool, str, datetime]

#: The most attempts of a call that reach a node: one for each of a small cluster.
_ATTEMPTS_MAX = 3
#: The most records of one answer.
_PAGE_MAX = 8189
#: The bounds of the random pauses, in seconds: the longest is about as long as an election takes.
_PAUSE_MIN, _PAUSE_MAX = 0.02, 0.5
#: How long a failed node is avoided, on average: about as long as a restart takes.
_AVOIDED_FOR = 5.0


class _Failed(Exception):
    """An attempt that may be followed by another one."""

    def __init__(
        self, error: Overloaded | Unavailable, *, in_doubt: bool = False, reached: bool = True, at_fault: bool = True
    ):
        #: The call's error if this was the last attempt and nothing was done.
        self.error = error
        #: Whether the request may have been carried out.
        self.in_doubt = in_doubt
        #: Whether there was a connection.
        self.reached = reached
        #: Whether other calls should avoid the node.
        self.at_fault = at_fault


class _Absent(InvalidRequest):
    """A node has read its state, and the record isn't there. Any other 404 may be a proxy's."""


class Client:
    """A client of one cluster, for all threads of an application. Use it with `with`, or call `close`.

    nodes: host:port of each node's `listen.api`; the first is preferred. `http://host:port` is plain text.
    token: goes with each request; refused for `http://`.
    ca: the PEM file of the cluster's own authority.
    certificate, key: the PEM files of a client certificate.
    timeout: of a call, in seconds.
    attempt_timeout: of each attempt, in seconds.
    read: `linearizable`, `local`, or the greatest staleness that a read may have, such as `500ms`.
    """

    def __init__(
        self,
        nodes: Sequence[str],
        *,
        token: str | None = None,
        ca: str | None = None,
        certificate: str | None = None,
        key: str | None = None,
        timeout: float = 10.0,
        attempt_timeout: float = 2.0,
        read: str = "linearizable",
    ):
        tls = ssl.create_default_context(cafile=ca)
        if certificate:
            tls.load_cert_chain(certificate, key)
        self._nodes = [Node(address, tls) for address in ([nodes] if isinstance(nodes, str) else nodes)]
        if not self._nodes:
            raise InvalidRequest("nodes", "is empty")
        token = token and token.strip()  # its file ends with a newline
        if token and not all("!" <= character <= "~" for character in token):
            raise InvalidRequest("token", "has characters that no token has")
        if token and any(node.is_plain for node in self._nodes):
            raise InvalidRequest("token", "would be sent in plain text: use https")
        self._headers = {"Accept": "application/json", "Content-Type": "application/json"}
        if token:
            self._headers["Authorization"] = f"Bearer {token}"
        if not re.fullmatch(r"[\w.]+", read, re.ASCII):
            raise InvalidRequest("read", "must be linearizable, local, or such as 500ms")
        self._timeout, self._attempt_timeout, self._read = timeout, attempt_timeout, read
        self._ids = IdGenerator()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the idle connections."""
        for node in self._nodes:
            node.close()

    def next_id(self) -> int:
        """A new id for an account or a transfer, above all earlier ones of this client. Store it before you use it."""
        return self._ids.next()

    # --- writes

    def create_account(self, account: Account) -> Created:
        """Creates an account, or finds that it exists."""
        return self._create("/v1/accounts", account)

    def create_transfer(self, transfer: Transfer) -> Created:
        """Makes a transfer, or finds that it was made: when this returns, it stands in the ledger, once."""
        return self._create("/v1/transfers", transfer)

    def create_accounts(self, accounts: Sequence[Account]) -> list[Created]:
        """Creates up to 8,189 accounts with one request. If any is refused, raises `Refused` with all results."""
        return self._create_all("accounts", accounts)

    def create_transfers(self, transfers: Sequence[Transfer]) -> list[Created]:
        """Makes up to 8,189 transfers with one request, among them chains (flag `linked`). If any is refused, raises
        `Refused` with all results: the others may stand.
        """
        return self._create_all("transfers", transfers)

    def _create(self, path: str, record: Account | Transfer) -> Created:
        def parse(body: Mapping[str, Any]) -> Created:
            created = Created.from_json({"id": record.id, **body})
            if created.id != record.id or not created.stands:
                raise ValueError(f"{created}")
            return created

        body = record.to_json()
        return self._call("PUT", f"{path}/{body.pop('id')}", parse, body, ids=[record.id])

    def _create_all(self, name: str, records: Sequence[Account | Transfer]) -> list[Created]:
        ids = [record.id for record in records]

        def parse(body: Mapping[str, Any]) -> list[Created]:
            results = [Created.from_json(result) for result in body["results"]]
            if [result.id for result in results] != ids:
                raise ValueError("the results are of another request")
            return results

        results = self._call("POST", f"/v1/{name}", parse, {name: [record.to_json() for record in records]}, ids=ids)
        refused = [(index, result) for index, result in enumerate(results) if not result.stands]
        if refused:
            # In a chain, only one event has a reason of its own.
            index, first = next((each for each in refused if each[1].status != "linked_event_failed"), refused[0])
            message = f"{name}[{index}], and {len(refused)} of {len(results)} in all"
            raise Refused(first.status, message, results)
        return results

    # --- reads

    def get_account(self, id: int) -> Account | None:
        """The account with its balances, or `None`."""
        return self._get("account", Account, id)

    def get_balance_at(self, id: int, at: datetime | int) -> BalanceAt | None:
        """The account's posted balance as of a past time, inclusive, or `None` if it didn't exist then.

        at: a `datetime` with a time zone, or nanoseconds since 1970.
        """
        path = f"/v1/accounts/{checked_int('id', id)}/balance?at={nanoseconds('at', at)}&read={self._read}"
        try:
            return self._call("GET", path, BalanceAt.from_json)
        except _Absent:
            return None

    def get_transfer(self, id: int) -> Transfer | None:
        """The transfer, or `None`. Of a pending one, `pending` says what became of it; of a refundable one,
        `refunded` and `refunds` say what was refunded.

        `None` isn't final while a request with this id may be in progress: only `create_transfer` resolves an unknown
        outcome.
        """
        return self._get("transfer", Transfer, id)

    def lookup_accounts(self, ids: Sequence[int]) -> list[Account]:
        """Up to 8,189 accounts in the order of `ids`, without those that don't exist."""
        return self._lookup("accounts", Account, ids)

    def lookup_transfers(self, ids: Sequence[int]) -> list[Transfer]:
        """Up to 8,189 transfers in the order of `ids`, without those that don't exist."""
        return self._lookup("transfers", Transfer, ids)

    def account_transfers(self, id: int, *, limit: int | None = None, **filters: Filter) -> Iterator[Transfer]:
        """An account's statement: its transfers, each with `balance_after`. Filters: `since`, `until` (a `datetime`
        with a time zone, or nanoseconds since 1970), `reversed`, `side` (`debit` or `credit`), `control` (only freezes,
        unfreezes and changes of a limit).
        """
        return self._list(f"/v1/accounts/{checked_int('id', id)}/transfers", "transfers", Transfer, limit, filters)

    def query_accounts(self, *, limit: int | None = None, **filters: Filter) -> Iterator[Account]:
        """Accounts by `reference` (the whole of it; indexed), `ledger`, `code`, `user_data_128`, `_64`, `_32`,
        `since`, `until`; `reversed`: the newest first.
        """
        return self._list("/v1/accounts", "accounts", Account, limit, filters)

    def query_transfers(self, *, limit: int | None = None, **filters: Filter) -> Iterator[Transfer]:
        """Transfers by the same filters as `query_accounts`."""
        return self._list("/v1/transfers", "transfers", Transfer, limit, filters)

    def events(self, after: int = 0, *, wait: float = 10.0) -> Iterator[Events]:
        """All changes of balances after the cursor `after`, in order and without gaps, and then new ones as they
        happen.

        Yields at least every `wait` seconds, perhaps without events. After an error, call it again with the last
        `next_after`.
        """

        def parse(body: Mapping[str, Any]) -> Events:
            events = Events.from_json(body)
            if events.next_after < after:
                raise ValueError("the cursor went back")
            return events

        while True:
            path = f"/v1/events?after={checked_int('after', after)}&wait={_milliseconds(wait)}&read={self._read}"
            page = self._call("GET", path, parse, wait=wait)
            yield page
            after = page.next_after

    def _get(self, name: str, record: type[R], id: int) -> R | None:
        def parse(body: Mapping[str, Any]) -> R:
            details = {key: body[key] for key in ("pending", "refunded", "refunds") if key in body}
            return record.from_json({**body[name], **details})

        try:
            return self._call("GET", f"/v1/{name}s/{checked_int('id', id)}?read={self._read}", parse)
        except _Absent:
            return None

    def _lookup(self, name: str, record: type[R], ids: Sequence[int]) -> list[R]:
        def parse(body: Mapping[str, Any]) -> list[R]:
            return [record.from_json(each) for each in body[name]]

        request = {"ids": [str(checked_int("ids", id)) for id in ids]}
        return self._call("POST", f"/v1/{name}/lookup?read={self._read}", parse, request)

    def _list(
        self, path: str, name: str, record: type[R], limit: int | None, filters: dict[str, Filter]
    ) -> Iterator[R]:
        query: dict[str, Any] = {}
        for key, value in filters.items():
            if key in ("reference", "side"):
                query[key] = checked_text(key, value)
                continue
            number = nanoseconds if key in ("since", "until") else checked_int
            query[key] = str(value).lower() if isinstance(value, bool) else number(key, value)
        if limit is not None:
            query["limit"] = min(checked_int("limit", limit), _PAGE_MAX)

        def parse(body: Mapping[str, Any]) -> Mapping[str, Any]:
            if body.get("next") and not body["next"].startswith(f"{path}?"):
                raise ValueError("the next page is of another list")
            return {"records": [record.from_json(each) for each in body[name]], "next": body.get("next")}

        def records() -> Iterator[R]:
            url: str | None = f"{path}?{urlencode({**query, 'read': self._read})}"
            while url:
                page = self._call("GET", url, parse)
                yield from page["records"]
                url = page["next"]

        return islice(records(), limit)

    # --- attempts

    def _call(
        self,
        method: str,
        path: str,
        parse: Callable[[Mapping[str, Any]], T],
        body: Mapping[str, Any] | None = None,
        *,
        ids: Sequence[int] = (),
        wait: float = 0.0,
    ) -> T:
        """`ids`: those that a write creates. `wait`: how long the node may wait for news before it answers."""
        ends_at = time.monotonic() + self._timeout + wait
        # A retry without the time for a response could only put the call in doubt.
        retries_end_at = ends_at - min(0.1, self._timeout / 5)
        data = None if body is None else json.dumps(body, ensure_ascii=False, separators=(",", ":")).encode()
        tries = {node: 0 for node in self._nodes}
        node, attempts, in_doubt = self._pick(tries), 0, False
        while True:
            limit = min(self._attempt_timeout + wait, ends_at - time.monotonic())
            tries[node] += 1
            try:
                value = self._attempt(node, method, path, data, limit, wait, parse)
                # A limit burns no id, so the earlier attempt may still create what this one wasn't admitted for.
                if in_doubt and ids and isinstance(value, list) and any(each.status in AT_LIMIT for each in value):
                    raise OutcomeUnknown(ids, "the cluster has reached a limit")
                return value
            except (InvalidRequest, NotAllowed) as error:
                if in_doubt and ids:
                    raise OutcomeUnknown(ids, str(error)) from error
                raise
            except _Failed as failed:
                attempts += failed.reached
                in_doubt |= failed.in_doubt
                if isinstance(failed.error, Overloaded):
                    # Callers that were refused together must not return together.
                    pause = failed.error.retry_after * (1 + random.random())
                else:
                    if failed.at_fault:
                        node.avoided_until = time.monotonic() + _AVOIDED_FOR * (0.5 + random.random())
                    node, pause = self._pick(tries), _pause(sum(tries.values()) - len(tries))
                if attempts >= _ATTEMPTS_MAX or time.monotonic() + pause >= retries_end_at:
                    if in_doubt and ids:
                        # Without the error itself, which says that nothing was done.
                        raise OutcomeUnknown(ids, failed.error.detail) from failed.__cause__
                    raise failed.error from failed.__cause__
            time.sleep(pause)

    def _pick(self, tries: Mapping[Node, int]) -> Node:
        """Of those that this call has tried least often, the first that isn't avoided."""
        now = time.monotonic()
        return min(self._nodes, key=lambda node: (tries[node], max(node.avoided_until, now)))

    def _attempt(
        self,
        node: Node,
        method: str,
        path: str,
        data: bytes | None,
        limit: float,
        wait: float,
        parse: Callable[[Mapping[str, Any]], T],
    ) -> T:
        if node.avoided_until:
            # One call tests the node; the others stay away until it has answered.
            node.avoided_until = max(node.avoided_until, time.monotonic() + _AVOIDED_FOR)
        if not wait:
            # The node ends a little earlier, so that its response arrives: it knows whether anything was done.
            path += f"{'&' if '?' in path else '?'}timeout={_milliseconds(limit * 0.9)}"
        try:
            status, content_type, answer = node.request(method, path, self._headers, data, limit)
        except NotSent as error:
            raise _Failed(Unavailable(f"{node.address}: {error}"), reached=False) from error
        except (OSError, http.client.HTTPException) as error:
            message = f"{node.address}: no response: {str(error) or type(error).__name__}"
            raise _Failed(Unavailable(message), in_doubt=True) from error
        try:
            body = json.loads(answer)
            # 422 with results: every event was refused.
            if status in (200, 201) or (status == 422 and "results" in body):
                value = parse(body)
                node.avoided_until = 0.0
                return value
            reported = _error(node, status, content_type, body)
        except (ValueError, TypeError, LookupError, AttributeError) as invalid:
            message = f"{node.address}: HTTP {status} {content_type}, which is no response of a node: {invalid}"
            raise _Failed(Unavailable(message), in_doubt=True) from invalid
        if not isinstance(reported, _Failed):
            node.avoided_until = 0.0
        raise reported


def _error(node: Node, status: int, content_type: str, problem: Mapping[str, Any]) -> Exception:
    """The error that a node reports: final, or `_Failed`."""
    reason, done = problem["reason"], problem["done"]
    if content_type != "application/problem+json":
        raise ValueError("the content type")
    message = problem.get("detail") or problem.get("title") or reason
    if done == "not_by_this_call":
        return Refused(reason, message)
    if done != "no":
        return _Failed(Unavailable(f"{node.address}: {message}"), in_doubt=True, at_fault=reason != "OUTCOME_UNKNOWN")
    if reason == "OVERLOADED":
        return _Failed(Overloaded(problem.get("retry_after_ms", 500) / 1000, message), at_fault=False)
    if status >= 500 or status in (408, 429):
        return _Failed(Unavailable(f"{node.address}: {message} ({reason})"))
    if status in (401, 403):
        return NotAllowed(reason, message)
    if status == 404 and "read_at" in problem:
        return _Absent("id", message)
    return InvalidRequest(problem.get("field", ""), message)


def _pause(retries_after_first_round: int) -> float:
    """The random pause before the next attempt, in seconds: none until each node was tried once."""
    if retries_after_first_round < 0:
        return 0.0
    return random.random() * min(_PAUSE_MAX, _PAUSE_MIN * 2 ** min(retries_after_first_round, 10))


def _milliseconds(seconds: float) -> str:
    return f"{max(1, int(seconds * 1000))}ms"
