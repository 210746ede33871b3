"""Keeps constructs out of the OpenAPI document that general generators turn into broken clients.

A generated client validates responses too, so a constraint that it gets wrong throws after the money has moved. A rule
that can't be stated portably belongs in a description. The node checks it in any case.

Not here: running a generator, which `clients/test.sh --generated` does. Run that test before you allow more.
"""

import re
import sys
from collections.abc import Iterator

from model import Json

#: The keywords that a schema may have. These are left out on purpose:
#: * `const` becomes an enum of strings, which refuses the constant `true`.
#: * `oneOf` and `anyOf` become classes that don't compile, or that drop a value with a new field.
#: * `default` is sent as if the caller had chosen it, also where the node allows no such field.
KEYWORDS = {
    *("$ref", "type", "format", "description", "examples"),
    *("properties", "required", "additionalProperties", "allOf"),
    *("items", "minItems", "maxItems"),
    *("minimum", "maximum", "minLength", "maxLength", "pattern", "enum", "x-extensible-enum"),
    # Generators ignore conditions, so their contents aren't checked.
    *("if", "then", "else"),
}

#: The types that a schema may have. A `number` would be rounded, and the node refuses `null`.
TYPES = ("object", "array", "string", "integer", "boolean")

#: Matches what differs between dialects of regular expressions: an escape other than `\.`, a group that starts with
#: `(?`, and a character outside of printable ASCII.
DIALECT = re.compile(r"\\[^.]|\(\?|[^ -~]")

INT32_MAX = 2**31 - 1


def check(document: Json) -> None:
    """Stops the generator if the document has such constructs, and names the place of each."""
    faults: set[str] = set()
    for place, schema in schemas_below(document, "#", document):
        faults.update(f"{place}: {fault}" for fault in schema_faults(schema))

    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            for place, schema in schemas_below(document, f"#/paths/{path}/{method}/responses", operation["responses"]):
                faults.update(f"{place}: {fault}" for fault in response_faults(schema))

    for name, scheme in document["components"]["securitySchemes"].items():
        if scheme["type"] != "http":
            faults.add(f"#/components/securitySchemes/{name}: describe `{scheme['type']}` in a description instead")

    if faults:
        sys.exit("\n".join(["the OpenAPI document would break generated clients:", *sorted(faults)]))


def schema_faults(schema: Json) -> Iterator[str]:
    """Yields the faults of one schema, without those of the schemas inside it."""
    for keyword in schema.keys() - KEYWORDS:
        yield f"replace `{keyword}` with a description"
    if "$ref" in schema and schema.keys() - {"$ref", "description"}:
        yield "a constraint next to `$ref` may be ignored; inline the schema"
    if "type" in schema and schema["type"] not in TYPES:
        yield f"the type must be one of {', '.join(TYPES)}"
    if "enum" in schema and schema.get("type") != "string":
        yield "only a string can have an `enum`"
    if found := DIALECT.search(schema.get("pattern", "")):
        yield f"`{found[0]}` in a pattern isn't portable across languages"

    if schema.get("type") == "integer":
        fits_int32 = "maximum" in schema and schema["maximum"] <= INT32_MAX
        if not fits_int32 and schema.get("format") != "int64":
            yield "an integer that can exceed 2^31 - 1 needs the format `int64`"
    elif "format" in schema:
        yield "a `format` selects a language-specific type, which can lose precision; use a pattern"


def response_faults(schema: Json) -> Iterator[str]:
    """Yields the constraints with which a client would refuse the response of a newer node."""
    if "enum" in schema:
        yield "a response may gain new values; replace `enum` with `x-extensible-enum`"
    for keyword in schema.keys() & {"additionalProperties", "maxItems"}:
        yield f"a response may grow; remove `{keyword}`"


def schemas_below(document: Json, place: str, part: object) -> Iterator[tuple[str, Json]]:
    """Yields each schema that a part of the document uses, with the schema's place."""
    if isinstance(part, list):
        for index, child in enumerate(part):
            yield from schemas_below(document, f"{place}/{index}", child)
    elif isinstance(part, dict):
        for key, child in part.items():
            if key == "schema":
                yield from with_inner_schemas(document, f"{place}/schema", child)
            elif key == "$ref":
                yield from schemas_below(document, child, resolve(document, child))
            else:
                yield from schemas_below(document, f"{place}/{key}", child)


def with_inner_schemas(document: Json, place: str, schema: Json) -> Iterator[tuple[str, Json]]:
    """Yields a schema, and all schemas that it contains or refers to."""
    yield place, schema
    if "$ref" in schema:
        yield from with_inner_schemas(document, schema["$ref"], resolve(document, schema["$ref"]))
    if "items" in schema:
        yield from with_inner_schemas(document, f"{place}/items", schema["items"])
    for index, part in enumerate(schema.get("allOf", [])):
        yield from with_inner_schemas(document, f"{place}/allOf/{index}", part)
    for name, field in schema.get("properties", {}).items():
        yield from with_inner_schemas(document, f"{place}/properties/{name}", field)


def resolve(document: Json, reference: str) -> Json:
    part = document
    for key in reference.removeprefix("#/").split("/"):
        part = part[key]
    return part
