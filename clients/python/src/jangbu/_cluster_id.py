"""The id of the one cluster that a client uses. Each request names it, and a node of another cluster does nothing."""

from __future__ import annotations

import os
import re

from ._errors import InvalidRequest


def configured_cluster_id(setting: str | None) -> str | None:
    """Returns the setting, or else `JANGBU_CLUSTER_ID`, or `None` if neither is set. Raises if the id is malformed."""
    cluster_id = setting
    if cluster_id is None:
        cluster_id = os.getenv("JANGBU_CLUSTER_ID") or None
    if cluster_id is None:
        return None
    if not isinstance(cluster_id, str) or not re.fullmatch("[0-9a-f]{32}", cluster_id):
        raise InvalidRequest("cluster_id", "must be 32 lowercase hexadecimal digits")
    return cluster_id


def missing_cluster_id() -> InvalidRequest:
    """Returns the error of a write by a client that has no cluster id."""
    return InvalidRequest(
        "cluster_id",
        "is required for writes: set JANGBU_CLUSTER_ID, or pass the id in the client's settings. "
        "`jangbu cluster status` prints the id, and `jangbu dev env` sets it for a development cluster",
    )
