"""Reads the OpenAPI document into a description of the API that is the same for every language.

A library has one record where the document has several schemas: its `Transfer` is what a request sends, what a lookup
returns, and a line of a statement. `SOURCES` says which schemas make each record.

Invariants
* A field whose type isn't understood, or that has no description, stops the generator. It is never left out.
* Fields with the same name have the same type in all records, because the libraries convert values by their names.
"""

from __future__ import annotations

import sys
from dataclasses import dataclass, replace
from enum import Enum, auto
from typing import Any

Json = dict[str, Any]


@dataclass(frozen=True)
class Source:
    """The schemas from which one record is made."""

    name: str
    #: The schemas of responses. The first is the record itself, and the others add fields that only some calls return.
    #: Their order of fields is the order of a constructor's arguments, so list a new field in `added`.
    responses: tuple[str, ...]
    #: The schema of the request that creates the record, if there is one.
    request: str | None = None
    #: The fields that a constructor requires. By default, they are those that the first response requires.
    required: tuple[str, ...] | None = None
    #: The properties of the responses that aren't part of the record.
    omitted: tuple[str, ...] = ()
    #: The fields that were added after applications could construct the record. They go last, in this order, and a
    #: constructor doesn't need them.
    added: tuple[str, ...] = ()


#: The records of the libraries. Each comes after the records that it contains.
SOURCES = [
    Source(
        "Account",
        ("Account",),
        request="NewAccount",
        required=("id", "ledger", "code"),
        added=("ledger_name", "name", "kind"),
    ),
    Source("BalanceAt", ("BalanceAt",), omitted=("read_at",)),
    Source("Hold", ("Pending",)),
    Source("Leg", ("Leg",)),
    Source(
        "Transfer",
        ("Transfer", "FoundTransfer", "StatementLine"),
        request="NewTransfer",
        required=("id",),
        omitted=("transfer", "read_at"),
        added=("ledger_name", "kind", "debit_account_name", "credit_account_name"),
    ),
    Source("Created", ("Result", "Created"), required=("id", "status"), omitted=("log_index",)),
    Source("ItemAmount", ("ItemAmount",)),
    Source("StepRefusal", ("StepRefusal",), added=("account_name",)),
    Source("BalanceAfter", ("BalanceAfter",)),
    Source("StepResult", ("StepResult",), added=("balances",)),
    Source("ItemTotal", ("ItemTotal",)),
    Source("BookedStep", ("BookedStep",)),
    Source("Transaction", ("Transaction",), omitted=("next", "read_at"), added=("refusal",)),
    Source("KindAmount", ("KindAmount",)),
    Source("Line", ("Line",)),
    Source("Statement", ("Statement",), omitted=("next", "read_at")),
    Source("ChangeEvent", ("ChangeEvent",)),
    Source("Events", ("Events",), omitted=("read_at",)),
    Source("AccountKind", ("AccountKind",)),
    Source("TransferKind", ("TransferKind",)),
    Source("AccountLabel", ("AccountLabel",)),
    Source("Declaration", ("Declaration",)),
]

#: The schemas that together list all statuses.
STATUS_SCHEMAS = ["AccountStatus", "TransferStatus", "StepStatus"]

#: The groups of statuses that the libraries treat alike, and the schema of each group.
STATUS_GROUPS = {
    "AT_LIMIT": "AtLimitStatus",
    "BURNING": "BurningStatus",
    "CONFLICTING": "ConflictStatus",
    "IMPORT_REFUSALS": "ImportStatus",
}


class Kind(Enum):
    """What a value is, as far as the types of a language depend on it."""

    #: An integer of up to 32 bits, which is a number in JSON.
    INTEGER = auto()
    #: An integer of 64 bits or more, which is a decimal string in JSON.
    WIDE_INTEGER = auto()
    #: Nanoseconds since 1970, which are a decimal string in JSON, and fit into a signed integer of 64 bits.
    TIMESTAMP = auto()
    BOOLEAN = auto()
    STRING = auto()
    #: A position in the change events, which is a string that is never empty.
    CURSOR = auto()
    RECORD = auto()


@dataclass(frozen=True)
class Type:
    """The type of a field. If the field is a list, the other attributes describe its elements."""

    kind: Kind
    is_list: bool = False
    #: The width of an unsigned integer.
    bits: int | None = None
    #: The most bytes of UTF-8 in a string that the client chooses.
    bytes_max: int | None = None
    #: The values that a string can have, if the document lists them.
    choices: tuple[str, ...] = ()
    #: The name of the record, for the kind `RECORD`.
    record: str = ""


#: The schemas that are strings in JSON, and mean something more specific.
NAMED_TYPES = {
    "Id": Type(Kind.WIDE_INTEGER, bits=128),
    "Number": Type(Kind.WIDE_INTEGER, bits=128),
    "Number64": Type(Kind.WIDE_INTEGER, bits=64),
    "SignedNumber": Type(Kind.WIDE_INTEGER),
    "Timestamp": Type(Kind.TIMESTAMP, bits=64),
    "Cursor": Type(Kind.CURSOR),
}


@dataclass(frozen=True)
class Field:
    """A field of a record, with the name that it has in JSON."""

    name: str
    description: str
    type: Type
    #: Whether a request may set the field. Otherwise only the ledger does.
    is_in_request: bool
    #: Whether the field is an amount of money that a request may set.
    is_amount: bool
    #: Whether the record's constructor requires the field.
    is_required: bool
    #: Whether every response has the field.
    is_always_returned: bool
    #: Whether an absent value means something else than 0, in a request or in a response.
    is_nullable: bool
    #: Whether the field is one of its source's `added` fields.
    is_added: bool


@dataclass(frozen=True)
class Record:
    """A record of the libraries."""

    name: str
    description: str
    fields: list[Field]
    #: All flags that the record can have.
    flags: tuple[str, ...]
    #: The flags that a request may set.
    request_flags: tuple[str, ...]

    @property
    def request_fields(self) -> list[Field]:
        """Returns the fields that a request may set. There are none if no request creates the record."""
        return [field for field in self.fields if field.is_in_request]


@dataclass(frozen=True)
class Names:
    """A list of strings that becomes a constant, or a class of constants."""

    name: str
    description: str
    values: list[str]


@dataclass(frozen=True)
class Limits:
    """A number for each of some fields, which becomes a constant map."""

    name: str
    description: str
    values: dict[str, int]


@dataclass(frozen=True)
class Api:
    """Everything that a back end writes."""

    records: list[Record]
    limits: list[Limits]
    status_groups: list[Names]
    #: The statuses and the reasons. They remain strings in each language, because a newer node may send others.
    enumerations: list[Names]
    #: The values of each schema of statuses or reasons, by the schema's name.
    choices: dict[str, list[str]]

    def field_names(self, *kinds: Kind) -> list[str]:
        """Returns the sorted names of the fields that have one of these kinds, in any record."""
        return sorted({field.name for record in self.records for field in record.fields if field.type.kind in kinds})


def read_api(document: Json) -> Api:
    """Returns the records, limits, statuses and reasons that the document describes."""
    schemas = document["components"]["schemas"]
    records = [read_record(schemas, source) for source in SOURCES]
    check_types_agree(records)

    groups = [read_names(name, schemas[schema]) for name, schema in STATUS_GROUPS.items()]
    statuses = sorted({status for name in STATUS_SCHEMAS for status in schemas[name]["enum"]})
    enumerations = [
        read_names("Reason", schemas["Reason"]),
        Names("Status", "The result statuses for accounts, transfers and steps.", statuses),
    ]
    choices = {name: schemas[name]["enum"] for name in [*STATUS_SCHEMAS, "Reason"]}
    return Api(records, request_limits(records), groups, enumerations, choices)


def read_names(name: str, schema: Json) -> Names:
    return Names(name, schema["description"], schema["enum"])


def read_record(schemas: Json, source: Source) -> Record:
    """Merges the schemas of a record. A field has the request's description, or else that of the first response."""
    response = schemas[source.responses[0]]
    request = schemas[source.request] if source.request else {}
    sent = properties(schemas, request)

    merged: Json = {}
    for schema in [*(schemas[name] for name in source.responses), request]:
        for name, field in properties(schemas, schema).items():
            if name not in source.omitted:
                merged.setdefault(name, field)
    for name in source.added:
        merged[name] = merged.pop(name)  # moves the field to the end

    fields = []
    for name, field in merged.items():
        description = sent.get(name, {}).get("description") or field.get("description")
        if not description:
            sys.exit(f"{source.name}.{name} has no description: add one to the OpenAPI document")
        fields.append(
            Field(
                name=name,
                description=description,
                type=read_type(schemas, field),
                is_in_request=name in sent,
                is_amount=name in sent and referenced_name(sent[name]) == "Number",
                is_required=name in (source.required or response["required"]),
                is_always_returned=name in response["required"],
                is_nullable=name not in response["required"] or name in ever_required(request),
                is_added=name in source.added,
            )
        )
    return Record(source.name, response["description"], fields, read_flags(schemas, merged), read_flags(schemas, sent))


def read_flags(schemas: Json, fields: Json) -> tuple[str, ...]:
    if "flags" not in fields:
        return ()
    return read_type(schemas, fields["flags"]).choices


def read_type(schemas: Json, schema: Json) -> Type:
    """Returns the type of a field, given the field's schema."""
    if name := referenced_name(schema):
        if name in NAMED_TYPES:
            return NAMED_TYPES[name]
        for source in SOURCES:
            if source.responses[0] == name:
                return Type(Kind.RECORD, record=source.name)
        return read_type(schemas, schemas[name])

    json_type = schema.get("type")
    if json_type == "array":
        return replace(read_type(schemas, schema["items"]), is_list=True)
    if json_type == "integer" and "maximum" in schema:
        return Type(Kind.INTEGER, bits=schema["maximum"].bit_length())
    if json_type == "boolean":
        return Type(Kind.BOOLEAN)
    if json_type == "string":
        choices = schema.get("enum") or schema.get("x-extensible-enum", ())
        return Type(Kind.STRING, bytes_max=schema.get("maxLength"), choices=tuple(choices))
    sys.exit(f"unsupported schema {schema}: add a type for it to clients/generate/model.py")


def referenced_name(schema: Json) -> str | None:
    """Returns the name of the schema that this schema refers to, if it is a reference."""
    if "$ref" not in schema:
        return None
    return str(schema["$ref"]).removeprefix("#/components/schemas/")


def properties(schemas: Json, schema: Json) -> Json:
    """Returns the properties of an object, including those of the schemas that it is composed of."""
    if name := referenced_name(schema):
        return properties(schemas, schemas[name])
    found = dict(schema.get("properties", {}))
    for part in schema.get("allOf", []):
        found.update(properties(schemas, part))
    return found


def ever_required(schema: Json) -> set[str]:
    """Returns the fields that a request must have under some condition. A library must send them even if they are 0."""
    names = set(schema.get("required", []))
    for branch in ("then", "else"):
        if branch in schema:
            names |= ever_required(schema[branch])
    return names


def request_limits(records: list[Record]) -> list[Limits]:
    """Returns the limits by which the libraries check each field of a request, apart from its flags."""
    bits = Limits("BITS", "The bit width of each integer in a request. Above 32 bits, JSON uses strings.", {})
    texts = Limits("TEXT_BYTES_MAX", "The maximum length of each text field in a request, in UTF-8 bytes.", {})
    for record in records:
        for field in record.request_fields:
            if field.type.bits and not field.type.is_list:
                if bits.values.setdefault(field.name, field.type.bits) != field.type.bits:
                    sys.exit(f"{record.name}.{field.name} has a different width in an earlier record: rename the field")
            elif field.type.bytes_max and not field.type.is_list:
                texts.values[field.name] = field.type.bytes_max
            elif field.name != "flags":
                sys.exit(f"the libraries can't send {record.name}.{field.name}: use an integer or a bounded string")
    return [bits, texts]


def check_types_agree(records: list[Record]) -> None:
    """Stops the generator if two fields have the same name, but would be converted differently."""
    first_types: dict[str, Type] = {}
    for record in records:
        for field in record.fields:
            own_type = replace(field.type, choices=(), record="", bits=0, bytes_max=None)
            if first_types.setdefault(field.name, own_type) != own_type:
                sys.exit(f"{record.name}.{field.name} has a different type in an earlier record: rename the field")
