"""The functions that submit a call for either client, and the iterators that submit one call for each page."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from typing import Any, Callable, Protocol, TypeVar

from ._calls import Call
from ._records import Events

T = TypeVar("T")


class Submit(Protocol):
    def __call__(self, call: Call[T]) -> T: ...


class AsyncSubmit(Protocol):
    async def __call__(self, call: Call[T]) -> T: ...


def records(submit: Submit, page: Call[Any] | None) -> Iterator[Any]:
    """Yields the records of a list, given the call for its first page."""
    while page:
        found, page = submit(page)
        yield from found


async def async_records(submit: AsyncSubmit, page: Call[Any] | None) -> AsyncIterator[Any]:
    while page:
        found, page = await submit(page)
        for record in found:
            yield record


def event_pages(submit: Submit, cursor: str, poll: Callable[[str], Call[Events]]) -> Iterator[Events]:
    """Yields pages of change events indefinitely. `poll` returns the call for the page after a cursor."""
    while True:
        page = submit(poll(cursor))
        yield page
        cursor = page.cursor


async def async_event_pages(
    submit: AsyncSubmit, cursor: str, poll: Callable[[str], Call[Events]]
) -> AsyncIterator[Events]:
    while True:
        page = await submit(poll(cursor))
        yield page
        cursor = page.cursor
