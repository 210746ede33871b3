"""The back end for Python. The records are dataclasses, which inherit their methods from the library's `_codec.py`."""

from __future__ import annotations

import sys
from collections.abc import Iterable

from layout import NOTICE, WIDTH, file_text, quoted, wrapped
from model import Api, Field, Kind, Record, Type

INDENT = "    "

#: The base classes of the records that have methods of their own. All others inherit from `Record`.
BASES = {"Transfer": "TransferBase", "Created": "CreatedBase", "StepResult": "StepResultBase"}

TYPES = {
    Kind.INTEGER: "int",
    Kind.WIDE_INTEGER: "int",
    Kind.TIMESTAMP: "int",
    Kind.BOOLEAN: "bool",
    Kind.STRING: "str",
    Kind.CURSOR: "str",
}
#: The `Literal` type of each field that has one of a list of values. A newer node may send others, so they are only
#: checked statically.
LITERALS = {
    "Account.flags": "AccountFlag",
    "AccountKind.type": "AccountType",
    "BookedStep.step": "StepKind",
    "ChangeEvent.type": "ChangeType",
    "Created.status": "CreateStatus",
    "Hold.state": "HoldState",
    "Leg.role": "LegRole",
    "Leg.step": "StepKind",
    "Line.step": "StepKind",
    "StepRefusal.cause": "StepStatus",
    "StepResult.state": "TransactionState",
    "StepResult.status": "StepStatus",
    "StepResult.step": "StepKind",
    "Transaction.state": "TransactionState",
    "Transfer.flags": "TransferFlag",
}
ZEROS = {"int": "0", "bool": "False", "str": '""'}

RECORDS_HEAD = '''"""The ledger's record types."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar

from . import _codec'''


def files(api: Api) -> dict[str, str]:
    records = [f"# {NOTICE}", RECORDS_HEAD]
    records += collection("from ._literals import (", sorted(set(LITERALS.values())), ")")
    for record in api.records:
        records += ["", "", *record_class(record)]
    return {
        "python/src/jangbu/_literals.py": file_text(literals_module(api)),
        "python/src/jangbu/_records.py": file_text(records),
        "python/src/jangbu/_schema.py": file_text(schema_module(api)),
    }


def literals_module(api: Api) -> list[str]:
    """Returns the module with the `Literal` types."""
    values = {
        "CreateStatus": sorted({*api.choices["AccountStatus"], *api.choices["TransferStatus"]}),
        "ErrorReason": api.choices["Reason"],
        "StepStatus": sorted(api.choices["StepStatus"]),
    }
    for record in api.records:
        for field in record.fields:
            choices = list(field.type.choices)
            name = literal_name(record, field)
            if choices and (not name or values.setdefault(name, choices) != choices):
                sys.exit(f"{record.name}.{field.name} needs its own type: add one to LITERALS in generate/python.py")

    summary = "The known values of statuses, states, causes and flags. At run time, a newer node may send others."
    lines = [f"# {NOTICE}", f'"""{summary}"""', "", "from typing import Literal"]
    for name in sorted(values):
        lines += ["", *collection(f"{name} = Literal[", quoted(values[name]), "]")]
    return lines


def literal_name(record: Record, field: Field) -> str | None:
    return LITERALS.get(f"{record.name}.{field.name}")


def schema_module(api: Api) -> list[str]:
    """Returns the module with the constants."""
    lines = [f"# {NOTICE}", '"""Field limits, result statuses and error reasons."""', "", "from typing import Final"]
    for limits in api.limits:
        entries = [f'"{name}": {value}' for name, value in limits.values.items()]
        lines += ["", *comment(limits.description), *collection(f"{limits.name} = {{", entries, "}")]
    decimal_fields = quoted(api.field_names(Kind.WIDE_INTEGER, Kind.TIMESTAMP))
    lines += ["", *comment("The fields that are decimal strings in JSON and `int` in Python.")]
    lines += collection("DECIMAL_FIELDS = {", decimal_fields, "}")
    for group in api.status_groups:
        lines += ["", *comment(group.description), *collection(f"{group.name} = (", quoted(group.values), ")")]
    for names in api.enumerations:
        lines += ["", "", f"class {names.name}:", *docstring(names.description), ""]
        for value in names.values:
            lines += constant(value)
    return lines


def constant(value: str) -> list[str]:
    """Returns a class's constant for a status or a reason, in the layout that ruff gives it."""
    assignment = f"{INDENT}{value.upper()}: Final = "
    line = f'{assignment}"{value}"'
    if len(line) <= WIDTH:
        return [line]
    return [f"{assignment}(", f'{INDENT * 2}"{value}"', f"{INDENT})"]


def record_class(record: Record) -> list[str]:
    """Returns a dataclass: its fields, and then the tables by which its base class converts them."""
    base = BASES.get(record.name, "Record")
    lines = ["@dataclass(frozen=True)", f"class {record.name}(_codec.{base}):", *docstring(record.description), ""]
    # In a dataclass, the fields without a default must come first.
    for field in sorted(record.fields, key=lambda field: not field.is_required):
        lines += comment(field.description, INDENT)
        lines.append(INDENT + declaration(record, field))
    lines.append("")

    if record.request_fields:
        read_only = [field.name for field in record.fields if not field.is_in_request]
        lines += collection("_SET_BY_LEDGER = (", quoted(read_only), ")", INDENT)
        lines += collection("_FLAGS = (", quoted(record.flags), ")", INDENT)
    decoders = [f'"{field.name}": {decoder(field.type)}' for field in record.fields]
    return lines + collection("_DECODERS: ClassVar[_codec.Decoders] = {", decoders, "}", INDENT)


def declaration(record: Record, field: Field) -> str:
    """Returns a field's name, its type and its default."""
    element = field.type.record or literal_name(record, field) or TYPES[field.type.kind]
    annotation = f"Sequence[{element}]" if field.type.is_list else element
    if field.is_required:
        return f"{field.name}: {annotation}"
    if field.type.is_list:
        return f"{field.name}: {annotation} = ()"
    if field.is_nullable or field.type.kind is Kind.RECORD:
        return f"{field.name}: {annotation} | None = None"
    return f"{field.name}: {annotation} = {ZEROS[annotation]}"


def decoder(field_type: Type) -> str:
    """Returns the expression of a function that converts a value from JSON."""
    if field_type.kind is Kind.RECORD:
        element = f"{field_type.record}.from_json"
    elif field_type.kind is Kind.CURSOR:
        element = "_codec.decode_cursor"
    else:
        element = TYPES[field_type.kind]
    if field_type.is_list:
        return f"lambda values: tuple(map({element}, values))"
    return element


def collection(opening: str, items: Iterable[str], closing: str, indent: str = "") -> list[str]:
    return [indent + opening, *(f"{indent}{INDENT}{item}," for item in items), indent + closing]


def comment(text: str, indent: str = "") -> list[str]:
    return wrapped(text, f"{indent}#: ", f"{indent}#: ")


def docstring(text: str) -> list[str]:
    return wrapped(f'"""{text}"""', INDENT, INDENT)
