"""A record turns into the JSON of the HTTP API, whose numbers a browser can read."""

import jangbu

#: JavaScript would round this id, and any time in nanoseconds.
ID = "2174683928563056537359618948456919184"


def test_a_record_returns_to_the_json_that_it_was_read_from():
    leg = {"transaction_id": "a", "step": "pay", "item": "", "role": "source", "index": 0, "count": 1}
    transfer = {
        "id": ID,
        "debit_account_id": "1",
        "credit_account_id": "2",
        "amount": "0",
        "pending_id": "0",
        "original_id": "0",
        "user_data_128": "0",
        "user_data_64": "0",
        "user_data_32": 7,
        "timeout": 0,
        "ledger": 700,
        "code": 1,
        "flags": ["linked"],
        "reference": "",
        "memo": "5",
        "timestamp": "1769871600000000001",
        "leg": {**leg, "effective_at": "1769871600000000001"},
        "balance_after": "-5",
        "refunds": [],
    }
    result = {
        "ledger": 700,
        "transaction_id": "a",
        "step": "pay",
        "status": "created",
        "booked": True,
        "items": [{"name": "", "amount": "0"}],
        "legs": [transfer],
        "balances": [{"account_id": ID, "balance": "-5", "debits_pending": "0", "credits_pending": "0"}],
    }
    assert jangbu.StepResult.from_json(result).to_json() == result


def test_values_that_only_a_newer_node_knows_are_kept():
    fields = {"ledger": 700, "transaction_id": "a", "booked": False, "items": []}
    result = jangbu.StepResult.from_json({**fields, "step": "new_step", "status": "new_status", "state": "new_state"})
    assert (result.step, result.status, result.state) == ("new_step", "new_status", "new_state")
    assert jangbu.Transfer.from_json({"id": ID, "flags": ["new_flag"]}).flags == ("new_flag",)
