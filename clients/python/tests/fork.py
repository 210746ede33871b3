"""After a fork, parent and child must not share a connection: each could read the response to the other's payment.

python3 tests/fork.py
"""

import os
import sys
from pathlib import Path

clients = Path(__file__).parent.parent.parent
sys.path[:0] = [str(clients / "python/src"), str(clients / "conformance")]
import jangbu  # noqa: E402
from node import Node  # noqa: E402

node = Node(0, lambda request: "created")
payment = jangbu.Transfer(id=7, debit_account_id=1, credit_account_id=2, amount=5, ledger=700, code=1)
with jangbu.Client([f"http://{node.address}"]) as client:
    client.create_transfer(payment)
    client.create_transfer(payment)
    assert len(node.connections) == 1, "a connection must be used again"
    child = os.fork()
    if child == 0:
        client.create_transfer(payment)
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0
    assert len(node.connections) == 2, "the child needs one of its own"
