"""The back end for Java: the records with their builders, and the tables by which `Records.java` converts them.

A Java record inherits no static methods, and can't be spread over files. So the hand-written members of a record, such
as `Transfer.hold`, are kept in `clients/java/members/`, and are copied into the generated file.
"""

from __future__ import annotations

import html
import re
from pathlib import Path

from layout import NOTICE, WIDTH, camel_case, doc_comment, file_text, quoted, wrapped
from model import Api, Field, Kind, Names, Record, Type

INDENT = "    "
MEMBERS = Path(__file__).resolve().parent.parent / "java/members"

#: The records that are declared inside another record, and that record.
OUTER = {"Hold": "Transfer", "ChangeEvent": "Events"}

#: The classes that a file imports if it names them.
IMPORTS = [
    "java.math.BigInteger",
    "java.time.Instant",
    "java.util.ArrayList",
    "java.util.LinkedHashMap",
    "java.util.LinkedHashSet",
    "java.util.List",
    "java.util.Map",
]

TYPES = {
    Kind.INTEGER: "long",
    Kind.WIDE_INTEGER: "BigInteger",
    Kind.TIMESTAMP: "long",
    Kind.BOOLEAN: "boolean",
    Kind.STRING: "String",
    Kind.CURSOR: "String",
}

#: The method that every record has.
TO_JSON = """\
/**
 * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
 * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
 */
public Map<String, Object> toJson() {
    return Records.toJson(this);
}"""


def files(api: Api) -> dict[str, str]:
    classes = {"Schema": schema_class(api)}
    for names in api.enumerations:
        classes[names.name] = constants_class(names)
    for record in api.records:
        if record.name not in OUTER:
            classes[record.name] = record_class(api, record)
    return {f"java/src/main/java/io/jangbu/{name}.java": source_file(lines) for name, lines in classes.items()}


def source_file(class_lines: list[str]) -> str:
    words = set(re.findall(r"\w+", file_text(class_lines)))
    imports = [f"import {name};" for name in IMPORTS if name.split(".")[-1] in words]
    if imports:
        imports.append("")
    return file_text([f"// {NOTICE}", "package io.jangbu;", "", *imports, *class_lines])


def schema_class(api: Api) -> list[str]:
    """Returns the class with the tables."""
    read_only = []
    flags = []
    for record in api.records:
        if record.request_fields:
            names = [field.name for field in record.fields if not field.is_in_request]
            read_only.append(record_entry(record, names))
            flags.append(record_entry(record, list(record.flags)))

    lines = [*javadoc("Record fields and flags, and status groups."), "final class Schema {"]
    by_record = "Map<Class<?>, List<String>>"
    lines += constant(
        "The fields that a request must not set.", f"{by_record} SET_BY_LEDGER = Map.ofEntries", read_only
    )
    lines += constant("The flags of each record.", f"{by_record} FLAGS = Map.ofEntries", flags)
    for limits in api.limits:
        entries = [f'Map.entry("{name}", {value})' for name, value in limits.values.items()]
        lines += constant(limits.description, f"Map<String, Integer> {limits.name} = Map.ofEntries", entries)
    times = quoted(api.field_names(Kind.TIMESTAMP))
    lines += constant("The fields that hold nanoseconds since 1970.", "List<String> TIMESTAMP_FIELDS = List.of", times)
    for group in api.status_groups:
        lines += constant(group.description, f"List<String> {group.name} = List.of", quoted(group.values))
    return [*lines, f"{INDENT}private Schema() {{}}", "}"]


def record_entry(record: Record, names: list[str]) -> str:
    return "\n".join(argument_list(f"Map.entry({record.name}.class, List.of(", quoted(names), "))"))


def constant(description: str, declaration: str, arguments: list[str]) -> list[str]:
    definition = argument_list(f"static final {declaration}(", arguments, ");")
    return [*javadoc(description, INDENT), *indented(definition), ""]


def constants_class(names: Names) -> list[str]:
    lines = [*javadoc(names.description), f"final class {names.name} {{"]
    for value in names.values:
        lines += wrapped(f'static final String {value.upper()} = "{value}";', INDENT, INDENT * 3)
    return [*lines, "", f"{INDENT}private {names.name}() {{}}", "}"]


def record_class(api: Api, record: Record) -> list[str]:
    """Returns a record, and inside it its nested records, its hand-written members and its builder."""
    body = []
    if any(field.is_added for field in record.fields):
        body += ["", *indented(earlier_constructor(record))]
    body += ["", *indented(TO_JSON.splitlines())]
    for inner in api.records:
        if OUTER.get(inner.name) == record.name:
            body += ["", *indented(record_class(api, inner))]
    members = MEMBERS / f"{record.name}.java.in"
    if members.exists():
        body += ["", f"{INDENT}// These members are copied from clients/java/members/{members.name}.", ""]
        body += indented(members.read_text(encoding="utf-8").splitlines())
        body += ["", f"{INDENT}// The copied members end here."]
    if record.request_fields:
        body += ["", *builder(record)]

    lines = record_comment(record) + argument_list(f"public record {record.name}(", parameters(record.fields), ") {")
    return [*lines, *body, "}"]


def earlier_constructor(record: Record) -> list[str]:
    """Returns the constructor that the record had before its added fields, all of which must be objects."""
    fields = [field for field in record.fields if not field.is_added]
    added = ", ".join(f"`{camel_case(field.name)}`" for field in record.fields if field.is_added)
    arguments = [absent_value(field) if field.is_added else camel_case(field.name) for field in record.fields]
    return [
        *javadoc(f"Leaves out {added}."),
        *argument_list(f"public {record.name}(", parameters(fields), ") {"),
        *wrapped(f"this({', '.join(arguments)});", INDENT, INDENT * 3, WIDTH - len(INDENT)),
        "}",
    ]


def absent_value(field: Field) -> str:
    """Returns the Java expression for an absent field, which must be an object."""
    return "List.of()" if field.type.is_list else "null"


def parameters(fields: list[Field]) -> list[str]:
    return [f"{java_type(field.type)} {camel_case(field.name)}" for field in fields]


def record_comment(record: Record) -> list[str]:
    width = WIDTH - len(INDENT)  # A nested record is indented afterwards.
    description = record.description
    if any(field.is_nullable for field in record.fields):
        description += " Absent fields are `null`, 0 or empty lists."
    lines = ["/**", *wrapped(markup(description), " * ", " * ", width), " *"]
    for field in record.fields:
        lines += wrapped(markup(field.description), f" * @param {camel_case(field.name)} ", " *     ", width)
    return [*lines, " */"]


def builder(record: Record) -> list[str]:
    """Returns the method `builder`, which takes the id, and the class `Builder`, which inherits `flags`."""
    lines = method("public static Builder builder(BigInteger id)", 'new Builder().set("id", id)', INDENT)
    lines += ["", f"{INDENT}public static final class Builder extends EventBuilder<Builder> {{"]
    lines.append(f"{INDENT * 2}private Builder() {{}}")
    for field in record.request_fields:
        if field.name not in ("id", "flags"):
            lines += ["", *setters(field, INDENT * 2)]
    lines.append("")
    lines += method(f"public {record.name} build()", f"Records.fromJson({record.name}.class, fields)", INDENT * 2)
    return [*lines, INDENT + "}"]


def setters(field: Field, indent: str) -> list[str]:
    """Returns a builder's setter. A second setter takes an amount as a `long`, or a time as an `Instant`."""
    name = camel_case(field.name)
    lines = javadoc(field.description, indent)
    lines += method(f"public Builder {name}({java_type(field.type)} {name})", f'set("{field.name}", {name})', indent)
    if field.is_amount:
        lines += ["", *method(f"public Builder {name}(long {name})", f"{name}(BigInteger.valueOf({name}))", indent)]
    if field.type.kind is Kind.TIMESTAMP:
        nanoseconds = f'Records.nanoseconds("{field.name}", {name})'
        lines += ["", *method(f"public Builder {name}(Instant {name})", f"{name}({nanoseconds})", indent)]
    return lines


def java_type(field_type: Type) -> str:
    if field_type.kind is Kind.RECORD:
        element = field_type.record
    elif field_type.bits and field_type.bits < 32:  # An `int` is signed, so 32 bits need a `long`.
        element = "int"
    else:
        element = TYPES[field_type.kind]
    return f"List<{element}>" if field_type.is_list else element


def method(signature: str, result: str, indent: str) -> list[str]:
    return [f"{indent}{signature} {{", f"{indent}{INDENT}return {result};", indent + "}"]


def argument_list(opening: str, arguments: list[str], closing: str) -> list[str]:
    """Returns a list with each argument on a new line. An argument may itself have several lines."""
    text = ",\n".join(arguments) + closing
    return [opening, *(INDENT * 2 + line for line in text.splitlines())]


def indented(lines: list[str]) -> list[str]:
    return [INDENT + line if line else "" for line in lines]


def javadoc(text: str, indent: str = "") -> list[str]:
    return doc_comment(markup(text), indent)


def markup(text: str) -> str:
    """Converts a description from Markdown to Javadoc."""
    return re.sub(r"`([^`]+)`", r"{@code \1}", html.escape(text, quote=False))
