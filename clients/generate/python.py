"""The back end for Python. The records are dataclasses, which inherit their methods from the library's `_codec.py`."""

from __future__ import annotations

from collections.abc import Iterable

from layout import NOTICE, file_text, quoted, wrapped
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
ZEROS = {"int": "0", "bool": "False", "str": '""'}

RECORDS_HEAD = '''"""The ledger's record types."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar

from . import _codec'''


def files(api: Api) -> dict[str, str]:
    records = [f"# {NOTICE}", RECORDS_HEAD]
    for record in api.records:
        records += ["", "", *record_class(record)]
    return {
        "python/src/jangbu/_records.py": file_text(records),
        "python/src/jangbu/_schema.py": file_text(schema_module(api)),
    }


def schema_module(api: Api) -> list[str]:
    """Returns the module with the constants."""
    lines = [f"# {NOTICE}", '"""Field limits, result statuses and error reasons."""']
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
        lines += [f'{INDENT}{value.upper()} = "{value}"' for value in names.values]
    return lines


def record_class(record: Record) -> list[str]:
    """Returns a dataclass: its fields, and then the tables by which its base class converts them."""
    base = BASES.get(record.name, "Record")
    lines = ["@dataclass(frozen=True)", f"class {record.name}(_codec.{base}):", *docstring(record.description), ""]
    # In a dataclass, the fields without a default must come first.
    for field in sorted(record.fields, key=lambda field: not field.is_required):
        lines += comment(field.description, INDENT)
        lines.append(INDENT + declaration(field))
    lines.append("")

    if record.request_fields:
        read_only = [field.name for field in record.fields if not field.is_in_request]
        lines += collection("_SET_BY_LEDGER = (", quoted(read_only), ")", INDENT)
        lines += collection("_FLAGS = (", quoted(record.flags), ")", INDENT)
    decoders = [f'"{field.name}": {decoder(field.type)}' for field in record.fields]
    return lines + collection("_DECODERS: ClassVar[_codec.Decoders] = {", decoders, "}", INDENT)


def declaration(field: Field) -> str:
    """Returns a field's name, its type and its default."""
    element = field.type.record or TYPES[field.type.kind]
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
