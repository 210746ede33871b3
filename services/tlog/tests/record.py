"""The record of a change event, as docs/reference/tlog.md describes it. As a script, prints vectors.json."""

import base64
import hashlib
import hmac
import json

TYPES = ["single_phase", "two_phase_pending", "two_phase_posted", "two_phase_voided", "two_phase_expired"]
STEPS = {"pay": 1, "hold": 2, "capture": 3, "void": 4, "refund": 5}
ROLES = {"source": 1, "split": 2}
FLAG_BITS = {
    "linked": 0,
    "pending": 1,
    "post_pending_transfer": 2,
    "void_pending_transfer": 3,
    "balancing_debit": 4,
    "balancing_credit": 5,
    "closing_debit": 6,
    "closing_credit": 7,
    "imported": 8,
    "closing_period": 10,
    "unfreezing": 11,
    "freezing": 12,
    "setting_limit": 13,
    "refund": 14,
    "backdated": 15,
}
FIELD_BYTES = {
    "id": 16,
    "debit_account_id": 16,
    "credit_account_id": 16,
    "amount": 16,
    "pending_id": 16,
    "user_data_128": 16,
    "user_data_64": 8,
    "user_data_32": 4,
    "timeout": 4,
    "ledger": 4,
    "code": 2,
    "flags": 2,
    "timestamp": 8,
}


def sha256(data):
    return hashlib.sha256(data).digest()


def little_endian(number, length):
    return int(number).to_bytes(length, "little")


def transfer_record(transfer):
    fields = transfer | {"flags": sum(1 << FLAG_BITS[flag] for flag in transfer["flags"])}
    if "refund" in transfer["flags"]:
        fields["pending_id"] = transfer["original_id"]
    if "setting_limit" in transfer["flags"]:
        fields["user_data_128"] = transfer["limit"]
    if "closing_period" in transfer["flags"]:
        fields["user_data_64"] = transfer["closed_until"]
    if "backdated" in transfer["flags"]:
        fields["user_data_64"] = transfer["effective_at"]
    return b"".join([little_endian(fields[name], length) for name, length in FIELD_BYTES.items()])


def with_length(name):
    return bytes([len(name)]) + name.encode()


def leg_part(leg):
    part = bytes([1]) + with_length(leg["transaction_id"]) + bytes([STEPS[leg["step"]]])
    part += with_length(leg.get("refund_id", "")) + with_length(leg["item"])
    part += bytes([ROLES[leg["role"]], leg["index"], leg["count"]]) + little_endian(leg["effective_at"], 8)
    if "fingerprint" in leg:
        return part + bytes([1]) + bytes.fromhex(leg["fingerprint"])
    return part + bytes([0])


def text(transfer):
    reference, memo = transfer["reference"].encode(), transfer["memo"].encode()
    if "leg" in transfer:
        return bytes([0x80 | len(reference), len(memo)]) + reference + memo + leg_part(transfer["leg"])
    return bytes([len(reference), len(memo)]) + reference + memo


def record(secret, number, event):
    """`event`: its JSON, with `timestamp`, `type` and `transfer`."""
    timestamp, transfer = little_endian(event["timestamp"], 8), event["transfer"]
    salt = hmac.digest(secret, little_endian(number, 8) + timestamp, "sha256")[:16]
    return (
        bytes([1, TYPES.index(event["type"])]) + salt + timestamp + transfer_record(transfer) + sha256(text(transfer))
    )


def vectors():
    plain = {
        "id": "77",
        "debit_account_id": "1001",
        "credit_account_id": "1002",
        "amount": "50000",
        "pending_id": "0",
        "user_data_128": "0",
        "user_data_64": "0",
        "user_data_32": 0,
        "timeout": 0,
        "ledger": 700,
        "code": 1,
        "flags": [],
        "timestamp": "1800000000000000001",
        "reference": "",
        "memo": "",
        "original_id": "0",
    }
    korean = plain | {
        "id": "78",
        "timestamp": "1800000000000000002",
        "reference": "주문-17",
        "memo": "사과 3kg, 배 2개",
    }
    hold = plain | {"id": "79", "timestamp": "1800000000000000003", "timeout": 60, "flags": ["pending"]}
    resolution = plain | {"id": "80", "timestamp": "1800000000000000004", "pending_id": "79"}
    refund = plain | {"id": "81", "timestamp": "1800000060000000004", "original_id": "77", "flags": ["refund"]}
    refund |= {"debit_account_id": "1002", "credit_account_id": "1001"}
    limit = plain | {"id": "82", "timestamp": "1800000060000000005", "flags": ["setting_limit"]}
    limit |= {"amount": "0", "limit": "30000"}
    # The bytes of its record count up from 1, except for the flags. The ledger would refuse it.
    counting, distinct = iter(range(1, 129)), {}
    for name, length in FIELD_BYTES.items():
        number = int.from_bytes(bytes(next(counting) for _ in range(length)), "little")
        distinct[name] = str(number) if length >= 8 else number
    distinct |= {"flags": ["linked", "post_pending_transfer", "imported"], "reference": "r" * 64, "memo": "가" * 85}
    distinct["original_id"] = "0"

    def leg(timestamp, **fields):
        place = {"transaction_id": "ride-17", "item": "fare", "count": 3, "effective_at": "1799999999000000000"}
        return {"id": str(0x00004A424C454753 << 64 | timestamp), "timestamp": str(timestamp), "leg": place | fields}

    paid_leg = plain | leg(1800000060000000102, step="pay", role="split", index=2)
    fingerprint = bytes(range(16)).hex()
    refund_leg = refund | {"original_id": paid_leg["id"], "flags": ["linked", "refund"], "reference": "A-17"}
    refund_leg |= leg(
        1800000060000000200, step="refund", refund_id="case-4", role="split", index=0, fingerprint=fingerprint
    )
    closing = plain | {"id": "83", "timestamp": "1800000060000000300", "flags": ["closing_period"]}
    closing |= {"amount": "0", "closed_until": "1799999999999999999"}

    secret, other_secret = bytes(range(32)), bytes(range(255, 223, -1))
    for key, number, timestamp, kind, transfer in [
        (secret, 0, plain["timestamp"], "single_phase", plain),
        (secret, 1, korean["timestamp"], "single_phase", korean),
        (secret, 2, hold["timestamp"], "two_phase_pending", hold),
        (secret, 3, resolution["timestamp"], "two_phase_voided", resolution | {"flags": ["void_pending_transfer"]}),
        (secret, 3, "1800000060000000003", "two_phase_expired", hold),
        (secret, 4, refund["timestamp"], "single_phase", refund),
        (secret, 5, limit["timestamp"], "single_phase", limit),
        (other_secret, 0x0A0B0C0D0E0F1011, str(0x9192939495969798), "two_phase_posted", distinct),
        (secret, 8, paid_leg["timestamp"], "single_phase", paid_leg),
        (secret, 9, refund_leg["timestamp"], "single_phase", refund_leg),
        (secret, 12, closing["timestamp"], "single_phase", closing),
    ]:
        event = {"timestamp": timestamp, "type": kind, "transfer": transfer}
        encoded = record(key, number, event)
        yield {
            "secret": base64.b64encode(key).decode(),
            "number": str(number),
            **event,
            "transfer_record": transfer_record(transfer).hex(),
            "record": encoded.hex(),
            "entry": sha256(encoded).hex(),
        }


if __name__ == "__main__":
    print(json.dumps(list(vectors()), indent=2, ensure_ascii=False))
