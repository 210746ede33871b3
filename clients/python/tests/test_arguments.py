"""Invalid arguments and settings are refused before anything is sent."""

import traceback
import unicodedata
from datetime import datetime
from enum import Enum, IntEnum
from uuid import UUID

import pytest

import jangbu


@pytest.fixture
def client():
    with jangbu.Client(["127.0.0.1:1"], timeout=0.05) as client:
        yield client


def test_no_argument_of_a_read_changes_the_meaning_of_its_url(client):
    orders = client.transactions(700)
    for field, call in [
        ("ledger", client.transactions),
        ("transaction_id", orders.get),
        ("id", client.get_account),
        ("id", client.get_transfer),
        ("id", client.account_transfers),
        ("ids", lambda value: client.lookup_accounts([value])),
        ("at", lambda value: client.get_balance_at(1, value)),
        ("after", lambda value: next(client.events(after=value))),
        ("ledger", lambda value: next(client.events(ledger=value))),
        ("account", client.ledger("eur").statement),
        ("until", lambda value: client.ledger("eur").statement("bank", until=value)),
        ("kind", client.ledger("eur").accounts),
        ("since", lambda value: client.query_transfers(since=value)),
        ("limit", lambda value: client.query_transfers(limit=value)),
    ]:
        for value in ("3?read=local#", 2.0**53, True, -1, 2**128, datetime(2026, 2, 1)):
            with pytest.raises(jangbu.InvalidRequest, match=f": {field}: "):
                call(value)


def test_a_number_in_a_string_a_uuid_none_or_a_path_is_not_a_name(client):
    eur = client.ledger("eur")
    key = UUID("abcdef01-2345-4789-abcd-ef0123456789")

    def pay(**fields):
        return eur.pay("a", [jangbu.Item(amount=5, **fields)])

    for field, call in [
        ("name", eur.account),
        ("name", eur.open),
        ("sources", lambda value: pay(sources=[value])),
        ("sources", lambda value: pay(sources=[jangbu.Source(value)])),
        ("splits", lambda value: pay(splits=[jangbu.Split(value, rest=True)])),
        ("conditions", lambda value: eur.capture("a", jangbu.ALL, conditions=[jangbu.Condition(value, max_debits=5)])),
    ]:
        ambiguous = (None, "None", "", "17", "0x11", key, str(key), key.hex)
        unsafe = ("..", "a/b", "a:b?c", "a:%2F", "a:", "a:b\n", "a:é", "a:" + "b" * 63)
        for value in ambiguous + unsafe:
            with pytest.raises(jangbu.InvalidRequest, match=field):
                call(value)
    for field, call in [
        ("ledger", lambda: client.ledger(None)),
        ("ledger", lambda: client.ledger("978")),
        ("ledger", lambda: client.ledger("eur/..")),
        ("name", lambda: eur.account(17)),
        (r"items\[0\].to", lambda: pay(to="17")),
        (r"items\[0\].kind", lambda: pay(kind=3)),
        (r"items\[0\].sources", lambda: pay(sources="bank")),
    ]:
        with pytest.raises(jangbu.InvalidRequest, match=f": {field}: "):
            call()


def test_from_env_needs_nodes_ignores_empty_variables_and_prefers_arguments(monkeypatch):
    monkeypatch.setenv("JANGBU_HTTP_ENDPOINTS", " , ")
    with pytest.raises(jangbu.InvalidRequest, match="JANGBU_HTTP_ENDPOINTS: is not set"):
        jangbu.Client.from_env()
    monkeypatch.setenv("JANGBU_HTTP_ENDPOINTS", "127.0.0.1:1, 127.0.0.1:2")
    monkeypatch.setenv("JANGBU_CA", "")
    monkeypatch.setenv("JANGBU_CLUSTER_ID", "invalid")
    with pytest.raises(jangbu.InvalidRequest, match="cluster_id"):
        jangbu.Client.from_env()
    assert isinstance(jangbu.AsyncClient.from_env(cluster_id="a1" * 16), jangbu.AsyncClient)


def test_the_constructor_reads_the_cluster_id_from_the_environment(monkeypatch):
    monkeypatch.setenv("JANGBU_CLUSTER_ID", "")
    with pytest.raises(jangbu.InvalidRequest, match="cluster_id: is required for writes"):
        jangbu.Client(["127.0.0.1:1"]).ledger("eur").open("bank")

    monkeypatch.setenv("JANGBU_CLUSTER_ID", "a1" * 16)
    client = jangbu.Client(["127.0.0.1:1"])
    client.close()
    with pytest.raises(jangbu.Unavailable, match="the client is closed"):
        client.ledger("eur").open("bank")


@pytest.mark.parametrize("setting", ["token_file", "read_token_file", "ca", "certificate", "key"])
@pytest.mark.parametrize("value", ["s3cr3t", "-----BEGIN PRIVATE KEY-----\n" + "s3cr3t" * 100, "s3cr3t\0"])
def test_an_error_about_a_credential_file_does_not_repeat_the_setting(setting, value):
    settings = {"certificate": __file__, setting: value}
    with pytest.raises(jangbu.InvalidRequest) as raised:
        jangbu.Client(["127.0.0.1:1"], **settings)
    assert raised.value.field == setting
    assert "s3cr3t" not in "".join(traceback.format_exception(raised.value))
    assert raised.value.__context__ is None


def test_a_key_that_is_not_in_form_nfc_derives_an_id_only_as_bytes():
    secret = b"0123456789abcdef"
    decomposed = unicodedata.normalize("NFD", "지갑")
    with pytest.raises(jangbu.InvalidRequest, match=r"key: must be in Unicode form NFC.*key\.encode\(\)"):
        jangbu.account_id(secret, 410, decomposed)
    assert jangbu.account_id(secret, 410, "지갑".encode()) == jangbu.account_id(secret, 410, "지갑")
    assert jangbu.account_id(secret, 410, decomposed.encode()) != jangbu.account_id(secret, 410, "지갑")


def test_a_refusal_names_the_invalid_field(client):
    orders = client.transactions(700)

    def create(flag, **fields):
        return client.create_transfer(jangbu.Transfer(8, ledger=700, flags=[flag], **fields))

    def void(**fields):
        return create("void_pending_transfer", pending_id=7, **fields)

    def capture_if(**requirement):
        return orders.capture("a", jangbu.ALL, conditions=[jangbu.Condition(1, **requirement)])

    for field, call in [
        ("read", lambda: jangbu.Client(["127.0.0.1:1"], read="local#")),
        ("nodes", lambda: jangbu.Client(["a b:1"])),
        ("nodes", lambda: jangbu.Client(["https://a:1?b"])),
        ("nodes", lambda: jangbu.Client(["a..b:1"])),
        ("nodes", lambda: jangbu.Client(["a:65536"])),
        ("cluster_id", lambda: jangbu.Client(["a:1"], cluster_id="unknown")),
        ("cluster_id", lambda: jangbu.Client(["a:1"], cluster_id="A1" * 16)),
        ("cluster_id", lambda: jangbu.Client(["a:1"], cluster_id="a1" * 16 + "\n")),
        ("batches_max", lambda: jangbu.Client(["a:1"], batches_max=0)),
        ("timeout", lambda: client.with_timeout(float("nan"))),
        ("cursor", lambda: next(client.events(None))),
        ("code", lambda: create("pending", amount=5, code=2**16)),
        ("user_data_64", lambda: void(user_data_64=0.0)),
        ("flags", lambda: client.chain([jangbu.Transfer(7, flags={"pending": False}), jangbu.Transfer(8)])),
        ("flags", lambda: client.chain([jangbu.Transfer(7, flags="pending"), jangbu.Transfer(8)])),
        ("flags", lambda: client.create_transfer(jangbu.Transfer(7, amount=5, flags=["history"]))),
        ("flags", lambda: client.create_account(jangbu.Account(7, 700, 1, flags=["pending"]))),
        ("amount", lambda: create("refund", original_id=7)),
        ("pending_id", lambda: create("refund", original_id=7, amount=5, pending_id=7)),
        ("effective_at", lambda: create("refund", original_id=7, amount=5, effective_at=1_769_871_600)),
        ("original_id", lambda: void(original_id=7)),
        ("user_data_128", lambda: client.create_transfer(jangbu.Transfer(7, flags=["setting_limit"], user_data_128=5))),
        ("limit", lambda: client.create_transfer(jangbu.Transfer(7, flags=["setting_limit"]))),
        ("limit", lambda: void(limit=0)),
        ("memo", lambda: void(memo="\u202e")),
        (r"transfers\[0\].memo", lambda: client.chain([jangbu.Transfer(7, amount=5, memo="가" * 86)])),
        ("ids", lambda: client.lookup_accounts([])),
        ("token_file", lambda: jangbu.Client(["a:1"], token_file="missing")),
        ("token_file", lambda: jangbu.Client(["a:1"], token_file=__file__)),
        ("read_token", lambda: jangbu.Client(["a:1"], read_endpoints=["b:1"], token="w")),
        ("read_token", lambda: jangbu.Client(["a:1"], read_endpoints=["b:1"], token="w", read_token="w")),
        ("read_token", lambda: jangbu.Client(["a:1"], read_endpoints=["b:1"], read_token="r")),
        ("read_token", lambda: jangbu.Client(["a:1"], read_endpoints=["http://b:1"], token="w", read_token="r")),
        ("closed_until", lambda: void(closed_until=10**18)),
        ("closed_until", lambda: client.close_period(7, closed_until=10**9, account=1, against=2, ledger=700, code=1)),
        ("items", lambda: orders.capture("a", 700)),
        ("items", lambda: orders.refund("a", "b", 700)),
        (r"items\[0\].amount", lambda: orders.refund("a", "b", {"fare": 7.0})),
        (r"items\[0\].sources", lambda: orders.pay("a", [jangbu.Item(amount=5, sources=[1])])),
        ("conditions", lambda: orders.capture("a", jangbu.ALL, conditions=jangbu.Condition(1, max_debits=5))),
        (r"conditions\[0\].min_balance", lambda: capture_if(min_balance=-(2**128))),
        (r"conditions\[0\].max_balance", lambda: capture_if(max_balance=5.0)),
        (r"conditions\[0\].max_debits", lambda: capture_if(max_debits=-1)),
        (r"conditions\[0\].max_credits", lambda: capture_if(max_credits=True)),
        ("paid_by", lambda: orders.refund("a", "b", jangbu.ALL, paid_by="17")),
        ("min_balance", lambda: client.ledger("eur").accounts("wallet", min_balance=0.0)),
        ("account", lambda: jangbu.Condition.unchanged(None)),
        ("ledger", lambda: jangbu.Steps("700")),
        (r"steps\[0\]", lambda: client.together([jangbu.Steps(700).void("a")])),
        (r"steps\[1\]", lambda: client.together(jangbu.Steps(700).void("a"), 2)),
        ("attempt", lambda: client.together(jangbu.Steps(700).void("a"), attempt="2")),
        ("key", lambda: jangbu.account_id(bytes(16), 700, "\ud800")),
        ("transfers", lambda: client.create_transfer(jangbu.Account(7, 700, 1))),
    ]:
        with pytest.raises(jangbu.InvalidRequest, match=f": {field}: "):
            call()


def test_an_unknown_filter_is_refused_by_name(client):
    for message, call in [
        ("refrence: is not a filter", lambda: client.query_transfers(refrence="A-17")),
        ("side: is not a filter", lambda: client.query_transfers(reference="A-17", side="debit")),
        ("open: is not a filter", lambda: client.query_accounts(open=True)),
        ("reference: is not a filter", lambda: client.account_transfers(1, reference="A-17")),
        ("timeout: .*with_timeout", lambda: client.query_transfers(reference="A-17", timeout=5)),
    ]:
        with pytest.raises(jangbu.InvalidRequest, match=f": {message}"):
            call()


def test_a_time_in_another_unit_than_nanoseconds_is_refused(client):
    for value in (1_769_871_600, 1_769_871_600_000, 1_769_871_600.5, "2026-02-01T00:00:00Z"):
        with pytest.raises(jangbu.InvalidRequest, match="at: must be a datetime .* nanoseconds"):
            client.get_balance_at(1, value)


def test_enums_of_integers_are_sent_as_their_values():
    code, id = IntEnum("Code", "FEE").FEE, Enum("Id", "BANK", type=int).BANK
    assert jangbu.Account(id, 700, code)._to_request() == {"id": "1", "ledger": 700, "code": 1}
    assert jangbu.Account(id, 700, code).to_json()["id"] == "1"
