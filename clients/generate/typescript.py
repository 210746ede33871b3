"""The back end for TypeScript: the types of the records, and the tables by which `records.ts` converts them."""

from __future__ import annotations

from collections.abc import Iterable

from layout import NOTICE, camel_case, doc_comment, file_text, quoted
from model import Api, Field, Kind, Record

INDENT = "  "

TYPES = {
    Kind.INTEGER: "number",
    Kind.WIDE_INTEGER: "bigint",
    Kind.TIMESTAMP: "bigint",
    Kind.BOOLEAN: "boolean",
    Kind.STRING: "string",
    Kind.CURSOR: "string",
}

#: The declarations that are more exact than the document. An account's limit is absent only in a change event.
#: A status is one of the known statuses, so that the compiler rejects a comparison with a misspelt status.
EXACT_DECLARATIONS = {
    "Created.status": "status: Status",
    "StepRefusal.cause": "cause: Status",
    "StepResult.status": "status: Status",
    "Account.limit": "limit: bigint",
    "ChangeEvent.debit_account": 'debitAccount: Omit<Account, "limit">',
    "ChangeEvent.credit_account": 'creditAccount: Omit<Account, "limit">',
}


def files(api: Api) -> dict[str, str]:
    types = [
        f"// {NOTICE}",
        "// The ledger's record types. 64-bit and 128-bit integers use bigint, because a number would lose precision.",
        "",
        'import type { Status } from "./schema.ts";',
    ]
    for record in api.records:
        if record.request_flags:
            types += ["", *flag_type(record)]
        if record.request_fields:
            types += ["", *request_interface(record)]
        types += ["", *response_interface(record)]
    return {
        "typescript/src/types.ts": file_text(types),
        "typescript/src/schema.ts": file_text(schema_module(api)),
    }


def schema_module(api: Api) -> list[str]:
    """Returns the module with the constants."""
    lines = [f"// {NOTICE}", "// Record fields and flags, result statuses and error reasons."]
    for record in api.records:
        if record.request_fields:
            names = quoted(field.name for field in record.request_fields)
            lines += ["", *doc_comment(f"The fields and flags used to validate a new `{record.name}`.")]
            lines.append(f"export const {record.name.upper()} = {{")
            lines += collection("fields: [", names, "],", INDENT)
            lines += collection("flags: [", quoted(record.flags), "],", INDENT)
            lines.append("};")

    wide = api.field_names(Kind.WIDE_INTEGER, Kind.TIMESTAMP)
    times = api.field_names(Kind.TIMESTAMP)
    lines += array("BIGINT_FIELDS", "The fields that are decimal strings in JSON and bigint in TypeScript.", wide)
    lines += array("TIMESTAMP_FIELDS", "The fields that hold nanoseconds since 1970.", times)

    for limits in api.limits:
        entries = [f'["{name}", {value}]' for name, value in limits.values.items()]
        lines += ["", *doc_comment(limits.description)]
        lines += collection(f"export const {limits.name} = new Map([", entries, "]);")
    for group in api.status_groups:
        lines += array(group.name, group.description, group.values)
    for enumeration in api.enumerations:
        entries = [f'{value.upper()}: "{value}"' for value in enumeration.values]
        lines += ["", *doc_comment(enumeration.description)]
        name = enumeration.name
        lines += collection(f"export const {name} = {{", entries, "} as const;")
        lines += ["", *doc_comment(f"A known {name.lower()}. A newer node may send others, which pass unchanged.")]
        lines.append(f"export type {name} = (typeof {name})[keyof typeof {name}];")
    return lines


def flag_type(record: Record) -> list[str]:
    lines = doc_comment(f"The flags that a request can set in a new `{record.name}`.")
    lines.append(f"export type {record.name}Flag =")
    lines += [f'{INDENT}| "{flag}"' for flag in record.request_flags]
    lines[-1] += ";"
    return lines


def request_interface(record: Record) -> list[str]:
    lines = doc_comment(f"The fields that a request can set in a new `{record.name}`.")
    lines.append(f"export interface New{record.name} {{")
    for field in record.request_fields:
        mark = "" if field.is_required else "?"
        lines += doc_comment(field.description, INDENT)
        lines.append(f"{INDENT}{camel_case(field.name)}{mark}: {request_type(record, field)};")
    return [*lines, "}"]


def response_interface(record: Record) -> list[str]:
    lines = doc_comment(record.description)
    lines.append(f"export interface {record.name} {{")
    for field in record.fields:
        mark = "" if field.is_always_returned else "?"
        declaration = f"{camel_case(field.name)}{mark}: {response_type(record, field)}"
        declaration = EXACT_DECLARATIONS.get(f"{record.name}.{field.name}", declaration)
        lines += doc_comment(field.description, INDENT)
        lines.append(f"{INDENT}{declaration};")
    return [*lines, "}"]


def request_type(record: Record, field: Field) -> str:
    if field.name == "flags":
        return f"readonly {record.name}Flag[]"
    if field.type.kind is Kind.TIMESTAMP:
        return "Date | bigint"
    return response_type(record, field)


def response_type(record: Record, field: Field) -> str:
    if field.name == "flags" and record.request_flags:
        set_by_ledger = [flag for flag in record.flags if flag not in record.request_flags]
        return "readonly " + array_type([f"{record.name}Flag", *quoted(set_by_ledger)])

    if field.type.kind is Kind.RECORD:
        alternatives = [field.type.record]
    elif field.type.choices:
        alternatives = quoted(field.type.choices)
    else:
        alternatives = [TYPES[field.type.kind]]
    return array_type(alternatives) if field.type.is_list else " | ".join(alternatives)


def array_type(alternatives: list[str]) -> str:
    union = " | ".join(alternatives)
    return f"{union}[]" if len(alternatives) == 1 else f"({union})[]"


def array(name: str, description: str, values: Iterable[str]) -> list[str]:
    return ["", *doc_comment(description), *collection(f"export const {name} = [", quoted(values), "];")]


def collection(opening: str, items: Iterable[str], closing: str, indent: str = "") -> list[str]:
    return [indent + opening, *(f"{indent}{INDENT}{item}," for item in items), indent + closing]
