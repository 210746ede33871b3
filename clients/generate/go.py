"""The back end for Go: a struct for each record and each request, and typed constants, in gofmt's layout."""

from __future__ import annotations

import re
from collections.abc import Sequence

from layout import NOTICE, WIDTH, camel_case, file_text, wrapped
from model import Api, Field, Kind, Record

TYPES = {Kind.TIMESTAMP: "Timestamp", Kind.BOOLEAN: "bool", Kind.STRING: "string", Kind.CURSOR: "Cursor"}

#: The names of the fields of 128 bits that aren't amounts. The document gives both the same schema in a response.
ID_FIELDS = re.compile(r"id|.*_id|by|user_data_128")

#: The fields that hold a status. The document lists no choices for them.
STATUS_FIELDS = ("status", "cause")

#: The fields that applications compute with signed numbers. A cast to an unsigned type would hide a negative result.
SIGNED_FIELDS = ("timeout",)

#: The type of each field that has choices, and the prefix of that type's constants.
CHOICES = {
    "Account.flags": ("AccountFlag", "Account"),
    "Transfer.flags": ("TransferFlag", "Flag"),
    "Hold.state": ("HoldState", "Hold"),
    "Leg.step": ("Step", "Step"),
    "Leg.role": ("LegRole", "Leg"),
    "StepResult.step": ("Step", "Step"),
    "StepResult.state": ("TransactionState", "Transaction"),
    "Line.step": ("Step", "Step"),
    "BookedStep.step": ("Step", "Step"),
    "Transaction.state": ("TransactionState", "Transaction"),
    "ChangeEvent.type": ("EventType", "Event"),
    "AccountKind.type": ("AccountType", "AccountType"),
}


def files(api: Api) -> dict[str, str]:
    head = [f"// {NOTICE}", "", "package jangbu"]
    records = []
    for record in api.records:
        if record.request_fields:
            description = f"New{record.name} contains the fields that a request can set in a new [{record.name}]."
            records += struct(f"New{record.name}", description, record, record.request_fields)
        description = f"{record.name} is {lower_first(record.description)}"
        records += struct(record.name, description, record, record.fields)
    return {"go/records.go": file_text(head + records), "go/schema.go": file_text(head + constants(api))}


def struct(name: str, description: str, record: Record, fields: list[Field]) -> list[str]:
    lines = ["", *comment(description), f"type {name} struct {{"]
    for field in fields:
        go_type = field_type(record, field)
        options = ",omitzero,string" if go_type == "uint64" else ",omitzero"
        lines += comment(field.description, "\t")
        lines.append(f'\t{exported(field.name)} {go_type} `json:"{field.name}{options}"`')
    return [*lines, "}"]


def field_type(record: Record, field: Field) -> str:
    element = element_type(record, field)
    if field.type.is_list:
        return f"[]{element}"
    if field.is_nullable and (field.type.kind is Kind.RECORD or element == "Balance"):
        return f"*{element}"
    return element


def element_type(record: Record, field: Field) -> str:
    if field.type.choices:
        return CHOICES[f"{record.name}.{field.name}"][0]
    if field.name in STATUS_FIELDS:
        return "Status"
    if field.name in SIGNED_FIELDS:
        return "int64"
    if field.type.bits == 128 and ID_FIELDS.fullmatch(field.name):
        return "ID"
    if field.type.kind is Kind.RECORD:
        return field.type.record
    if field.type.kind is Kind.WIDE_INTEGER:
        return {128: "Amount", 64: "uint64", None: "Balance"}[field.type.bits]
    if field.type.kind is Kind.INTEGER:
        return f"uint{field.type.bits}" if field.type.bits in (16, 32) else "int"
    return TYPES[field.type.kind]


def constants(api: Api) -> list[str]:
    lines = choice_types(api)
    for names in api.enumerations:
        description = f"{names.name} is one of {lower_first(names.description)}"
        lines += enumeration(names.name, names.name, description, names.values)
    for group in api.status_groups:
        lines += ["", *comment(group.description), f"var {camel_case(group.name.lower())} = []Status{{"]
        lines += [f"\tStatus{exported(status)}," for status in group.values]
        lines.append("}")
    texts = next(limits for limits in api.limits if limits.name == "TEXT_BYTES_MAX")
    for name, bytes_max in texts.values.items():
        lines += ["", f"const {camel_case(name)}BytesMax = {bytes_max}"]
    return lines


def choice_types(api: Api) -> list[str]:
    """Declares each type of `CHOICES` once, with the choices of the first field that has the type."""
    declarations: dict[str, list[str]] = {}
    for record in api.records:
        for field in record.fields:
            if field.type.choices:
                name, prefix = CHOICES[f"{record.name}.{field.name}"]
                description = f"{name} is a value of the {exported(field.name)} field, as used in [{record.name}]."
                declarations.setdefault(name, enumeration(name, prefix, description, field.type.choices))
    return [line for declaration in declarations.values() for line in declaration]


def enumeration(name: str, prefix: str, description: str, values: Sequence[str]) -> list[str]:
    width = max(len(exported(value)) for value in values)
    entries = [f'\t{prefix}{exported(value):{width}} {name} = "{value}"' for value in values]
    return ["", *comment(description), f"type {name} string", "", "const (", *entries, ")"]


def comment(text: str, indent: str = "") -> list[str]:
    return wrapped(text, f"{indent}// ", f"{indent}// ", WIDTH - 3)  # a tab is shown as four columns


def exported(name: str) -> str:
    return "".join("ID" if word == "id" else word.capitalize() for word in name.lower().split("_"))


def lower_first(text: str) -> str:
    return text[0].lower() + text[1:]
