"""Chooses the connection on which a read goes to a read replica. Not here: the attempt itself (`_cluster.py`).

One address may be a load balancer that picks a replica for each connection. So each address stands for many `Node`s,
each with connections of its own, and reads take turns on them.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Sequence

from ._node import Node
from ._resolver import Resolver
from ._tls import TlsSource

#: The longest wait for a replica, in seconds. A request waits for at most a quarter of the time that it has left.
REPLICA_WAIT_MAX = 0.25
#: With fewer nodes for each address, chance would often leave one of three replicas with few reads.
_NODES_PER_ADDRESS = 32
#: How long a node is avoided after a failure, in seconds.
_AVOIDED_FOR = 1.0
#: After a failure, the whole address is avoided for this many times as long as the attempt took. So a caller spends at
#: most a tenth of its time on an address that hangs.
_AVOIDANCE_FACTOR = 10


class ReadEndpoints:
    """The read endpoints as one process sees them. Thread-safe."""

    def __init__(self, addresses: Sequence[str], resolver: Resolver, tls: TlsSource, attempt_timeout: float):
        repeated = list(addresses) * _NODES_PER_ADDRESS
        self.nodes = [Node(address, resolver, tls, attempt_timeout, "read_endpoints") for address in repeated]
        self._turns = itertools.count()

    def next_node(self) -> Node | None:
        """Returns the node whose turn it is, or `None` if the voters must serve the read."""
        if not self.nodes:
            return None
        node = self.nodes[next(self._turns) % len(self.nodes)]
        return node if node.avoided_until <= time.monotonic() else None

    def note_failure(self, failed: Node, took: float) -> None:
        """Gives a node's turns to the voters for a while, after an attempt that took `took` seconds."""
        now = time.monotonic()
        address_avoided_until = now + min(took, REPLICA_WAIT_MAX) * _AVOIDANCE_FACTOR
        failed.avoided_until = now + _AVOIDED_FOR
        for node in self.nodes:
            if node.address == failed.address:
                node.avoided_until = max(node.avoided_until, address_avoided_until)
