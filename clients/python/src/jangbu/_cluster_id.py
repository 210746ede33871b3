"""The id of the one cluster that a client uses. Each request names it, and a node of another cluster does nothing."""

from __future__ import annotations

import re

from ._errors import InvalidRequest

#: What a request names until the client knows its cluster. Every node refuses it, and reports its own cluster's id.
UNKNOWN = "unknown"


def is_cluster_id(value: object) -> bool:
    return isinstance(value, str) and re.fullmatch("[0-9a-f]{32}", value) is not None


class ClusterId:
    """A cluster's id that is set once: by the application, or else by the first node that reports one. Thread-safe."""

    def __init__(self, setting: str | None):
        #: The id is kept in a dict, whose `setdefault` is atomic. A lock might be held when the process forks.
        self._cell: dict[str, str] = {}
        if setting is not None:
            if not is_cluster_id(setting):
                raise InvalidRequest("cluster_id", "must be 32 lowercase hexadecimal digits")
            self.learn(setting)

    def get(self) -> str:
        """Returns the id, or `UNKNOWN`."""
        return self._cell.get("id", UNKNOWN)

    def learn(self, reported: str) -> None:
        """Sets the id, unless it is set."""
        self._cell.setdefault("id", reported)
