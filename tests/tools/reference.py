"""`python -m tests.tools.reference` (`make docs`): writes the documents that are generated from the code."""

import textwrap

import msgspec

from common import config
from common.formats import wrappers
from common.query import reference, sources
from scripts.launcher.processes import ROOT

CONFIGURATION = ROOT / "docs/reference/config-keys.md"

LANGUAGE = ROOT / "docs/reference/language.md"

FIELD_NAMES = ROOT / "docs/reference/field-names.md"

COLUMNS = 120  # of a line of a document

_HEAD = """# Configuration keys

[Configuration](../operate/configuration.md) says how to set them. `make docs` generates this page from the code; do not edit it.
"""
_LANGUAGE_HEAD = """# Stages and functions

A query begins with a [search](../use/search.md), and each stage after a `|` works on the rows of the one before it:
`level>=error | stats count() as n by host | sort n desc`. [Tables](../use/tables.md) explains how they work together. The
stages for each row also work in [searches](../use/search.md#stages-in-a-search).

Below, words in capitals and `x` stand for what you fill in, and `…` means that you may list several. `from NAME`,
`by NAME` and `desc` are optional. Without `from`, `extract` and `regexp` read the text of the message;
[Fields from plain text](../use/search.md#fields-from-plain-text) has their rules.

`make docs` generates this page from the code; do not edit it.
"""
_FIELD_NAMES = """# Field names that Threefold knows

Loggers and shippers disagree on what to call the text, the time, the service and the host. In each list, the first name
that a record has counts. Levels have [rules of their own](parsing-details.md#levels). `make docs` generates this page
from the code; do not edit it.

## The text

The properties of a [JSON line](parsing.md#json) that hold its text:

{text}

## The time

The properties of a JSON line that hold its time:

{time}

## The service

The fields behind [`@service`](../use/search.md#services-and-hosts). The application knows its name best, so its fields come
first, then those of what runs it, and last those of what has shipped its log:

{service}

## The host

The fields behind `@host`. Kubernetes' node precedes `hostname`, because in a pod that is the name of the pod:

{host}
"""
_LIMITS = {"minimum": "at least", "exclusiveMinimum": "over", "maximum": "at most"}


def configuration():
    """The document: for each table of config.toml a list of its keys."""
    return _HEAD + "".join(_tables())


def language():
    """The document: each stage and function of queries, with an example."""
    sections = {
        "Stages for each row": reference.row_stages(),
        "Stages for a whole table": reference.table_stages(),
        "Functions of `stats`": reference.aggregates(),
        "Functions of values": reference.scalars(),
    }
    return _LANGUAGE_HEAD + "".join(f"\n## {title}\n\n{_entries(entries)}" for title, entries in sections.items())


def field_names():
    """The document: the names that stand for a record's text, time, service and host."""
    lists = {
        "text": wrappers.TEXT_NAMES,
        "time": wrappers.TIME_NAMES,
        "service": sources.FIELDS[sources.SUBJECTS["@service"]],
        "host": sources.FIELDS[sources.SUBJECTS["@host"]],
    }
    return _FIELD_NAMES.format_map({kind: _listed(names) for kind, names in lists.items()})


def _listed(names):
    return textwrap.fill(", ".join(f"`{name}`" for name in names), COLUMNS, break_on_hyphens=False)


def _entries(entries):
    return "".join(_wrapped(f"- **`{entry.usage}`**: {entry.summary}.") + f"  `{entry.example}`\n" for entry in entries)


def _tables():
    schemas = msgspec.json.schema(config.Config)["$defs"]
    for table, kind in config.ALL_TABLES.items():
        yield f"\n## `[{table}]`\n\n{(kind.__doc__ or '').strip()}\n\n"
        for key in msgspec.structs.fields(kind):
            schema = schemas[kind.__name__]["properties"][key.encode_name]
            default = "Required" if key.required else f"Default: `{_toml(key.default)}`"
            facts = "; ".join(filter(None, (default, _limits(schema))))
            yield _wrapped(f"- **`{key.encode_name}`**: {schema['description']}.") + _wrapped(f"  {facts}.")


def _wrapped(text):
    """The text in lines of at most COLUMNS characters; the lines after the first are indented like a list item."""
    return textwrap.fill(text, COLUMNS, subsequent_indent="  ", break_on_hyphens=False) + "\n"


def _limits(schema):
    if "anyOf" in schema:
        types = {"boolean": "true or false", "integer": "a number", "string": "a text"}
        return " or ".join(_limits(part) or types[part["type"]] for part in schema["anyOf"])
    if "enum" in schema:
        return " or ".join(sorted(schema["enum"]))
    if schema["type"] == "array":
        return f"{schema.get('minItems', 0)} to {schema['maxItems']} entries"
    return ", ".join(f"{word} {schema[name]:,}" for name, word in _LIMITS.items() if name in schema)


def _toml(value):
    match value:
        case bool():
            return str(value).lower()
        case msgspec.NODEFAULT:  # a table has a factory instead
            return "{}"
        case tuple():
            return f"[{', '.join(map(_toml, value))}]"
        case str():
            return f'"{value}"'
    return str(value)


if __name__ == "__main__":
    CONFIGURATION.write_text(configuration())
    LANGUAGE.write_text(language())
    FIELD_NAMES.write_text(field_names())
