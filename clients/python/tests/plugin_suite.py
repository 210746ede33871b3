"""The tests of an application that uses the pytest plugin. `test_pytest_plugin.py` and clients/test.sh run them."""

from pathlib import Path

import pytest

from jangbu import Item
from jangbu.pytest_plugin import LedgerFactory


@pytest.mark.parametrize("amount", [1_00, 2_00])
def test_each_test_has_an_empty_ledger(jangbu_ledger: LedgerFactory, amount: int) -> None:
    eur = jangbu_ledger(Path(__file__).with_name("eur.toml"))
    assert eur.pay("top-up-1", [Item(amount=amount, sources=["bank"], to="wallet:alice")]).status == "created"
    assert eur.account("wallet:alice").balance == amount


def test_a_missing_declaration_fails_with_the_commands_message(jangbu_ledger: LedgerFactory, tmp_path: Path) -> None:
    with pytest.raises(pytest.fail.Exception, match=r"failed: .*missing\.toml"):
        jangbu_ledger(tmp_path / "missing.toml")
