"""`python -m tests.tools.reference` (`make docs`): writes the documents that are generated from the code."""

import json
import re
import textwrap

import msgspec

from common import config
from common.formats import collection_metadata_fields
from common.formats.lines.catalog import builtins
from common.query.editor import language_reference
from common.query.records import derived_record_values
from scripts.launcher.background_processes import ROOT

CONFIGURATION = ROOT / "docs/reference/config-keys.md"

LANGUAGE = ROOT / "docs/reference/language.md"

DERIVED_VALUES = ROOT / "docs/reference/derived-values.md"

FORMATS = ROOT / "docs/reference/built-in-formats.md"

# The source of each copy. Links would break when somebody downloads an example, or copies it with `cp -a`.
EXAMPLE_UNITS = {
    ROOT / "docs/examples" / name: ROOT / "scripts/installer/units" / name
    for name in ("threefold.service", "threefold-collect.service", "threefold.sysusers")
}

COLUMNS = 120  # of a line of a document

_HEAD = """# Configuration keys

[Configuration](../operate/configuration.md) says how to set them. `threefold setup` writes other values than the
defaults for some. An optional key is empty unless a default is given.

`make docs` generates this page from the code; do not edit it.
"""
_LANGUAGE_HEAD = """# Stages and functions

A query begins with a [search](../use/search.md), and each stage after a `|` works on the rows before it, as
[Table queries](table-queries.md) explains. The stages for each row also work in
[searches](queries.md#stages-in-a-search).

You fill in `x` and the words in capitals, and `…` allows several. `from NAME`, `by NAME` and `desc` are optional.

`make docs` generates this page from the code; do not edit it.
"""
_FORMATS_HEAD = """# Built-in formats

Each format applies where you [name it](../use/formats.md#built-in-formats), and where it is
[detected](line-formats.md#detection). "In any source" holds only for lines with the format's mark, which some variants
lack. `threefold formats haproxy` shows one with examples of its fields.

`make docs` generates this page from the code; do not edit it.
"""
_DERIVED_VALUES = """# Environment, release and other derived values

```sh
threefold query 'level>=error | stats distinct(@record(user)) as users by @service'
threefold read '@record(trace) = 4bf92f3577b34da6a3ce929d0e0e4736'
```

Each name below stands for the first usable field of its list that a record has. Nothing is stored for them, so they
also work for old records. Use them wherever `@service` works, also in drops and rules.

- They come from the stored fields, and not from those that a stage such as `extract` or `format` makes.
- A field is not usable if it is blank, an array, `-`, `""`, `null`, `nil`, `<nil>`, `none`, `(none)`, `undefined`,
  `unknown`, `n/a`, `true` or `false`, in any case.
- `GET /v1/messages?with=record` adds them to each message, as in `"record": {{"status": "502"}}`.
- Filters ignore case, but groups do not. `prod` and `production` are two environments.
- In a rule's title, `{{@record(release)}}` has the group's value. If the rule does not group by it, a rule for any
  match, for new kinds or with `--above` takes it from the example lines.

`make docs` generates this page from the code; do not edit it.

## `@record(environment)`

{environment}
`channel` is Laravel's environment. It counts only if it is `production`, `prod`, `staging`, `stage`, `local`,
`development`, `dev`, `testing`, `qa` or `uat`. A plain `env` or `environment` does not count if it contains `=`.

## `@record(release)`

{release}
The plain names `release` and `version` have other meanings too. They count only if the value has a number or a commit's
hash, and not in these cases:

- `release` is a kernel's, or the record has `chart`, `heritage` or `sysname`.
- `version` looks like a protocol's: one digit, `1.0`, `1.1`, `2.0`, `3.0`, or a text that begins with `HTTP`, `TLS` or
  `SSL`. Or the record has `package` or `plugin`.

## `@record(status)`

This is the HTTP status, as three digits. Its field's name ends in `status`, `status_code`, `code` or `response`, in any
case, as these do:

{status}
The value must be 100 to 103, 200 to 208, 226, 300 to 308, or 400 to 599, so an exit code such as 137 is not a status.
An ambiguous name, such as `code` or `job.status`, counts only beside an HTTP method. The status of an upstream or of an
exception never counts.

## `@record(user)`

{user}
`anonymous` and Django's `AnonymousUser` are not users.

## `@record(trace)`

{trace}
An id that has only zeros is not a trace. From `traceparent` and Google's field, only the trace id is taken. Ids are not
converted, so Datadog's decimal id differs from the hexadecimal one of the same trace.

## `@record(route)`

{route}
Beside an HTTP method, the path of [a request](../use/errors.md#kinds) counts too, such as `path` or `url`. The method,
the host and the query string are dropped, and ids and placeholders become `*`. So `GET /orders/{{id}}` and
`/orders/7?full=1` are both `/orders/*`. A Sentry transaction that is not a path, such as a job's name, stays as it is.

## `@record(browser)`

{browser}
A User-Agent becomes `Chrome`, `Edge`, `Firefox`, `Internet Explorer`, `Opera`, `Safari`, `Samsung Internet`, `Bot` or
`Other`, without a version. Other programs keep their name, such as `curl`.

## `@record(caller)`

This is the frame of your application that called [`@error(frame)`](../use/errors.md#exceptions), such as
`checkout.py:charge`. There is none if over 8 library frames, or 16 in Java, lie between the two, because a framework
has then made the call.

## `@record(remote_host)`

This is the host to which a call failed, if an error's message names it. It has no port. An address, or the part of a
name from its first number, becomes `<#>`. A tenant becomes `*`: that is whatever precedes the last three labels, or
precedes a domain such as `myshopify.com`. Private names with a label such as `internal` or `svc` stay whole.
"""
_ON_THE_NETWORK = "normally `true` [beyond loopback](security.md#beyond-loopback)"
# For these keys, `threefold serve` does not use the default of the schema.
_CHOSEN_BY_SERVE = {
    ("storage", "engine"): (
        'Default: `"embedded"` for `serve` [without the map](../internals/map.md#without-the-map), else `"hazelcast"`'
    ),
    ("facade", "cluster_https"): f"Default: `false`, but {_ON_THE_NETWORK}",
    ("metrics", "loopback"): f"Default: `false`, but {_ON_THE_NETWORK}",
    ("storage", "directory"): 'Default: `"data"`; `serve` [has its own](../operate/operation.md#the-data-folder)',
}
_LIMITS = {"minimum": "at least", "exclusiveMinimum": "over", "maximum": "at most"}


def configuration():
    """The document: for each table of config.toml a list of its keys."""
    return _HEAD + "".join(_tables())


def language():
    """The document: each stage and function of queries."""
    sections = {
        "Stages for each row": language_reference.row_stages(),
        "Stages for a whole table": language_reference.table_stages(),
        "Functions of `stats`": language_reference.aggregates(),
        "Functions of values": language_reference.scalars(),
    }
    return _LANGUAGE_HEAD + "".join(f"\n## {title}\n\n{_entries(entries)}" for title, entries in sections.items())


def formats():
    """The document: each built-in format, and where it applies."""
    by_lines, by_name = {}, {}
    for name, description in builtins().items():
        section = by_lines if description.mark or description.members else by_name
        section[name] = description.summary
    sections = {"Recognised in any source": by_lines, "Recognised by the source's name": by_name}
    return _FORMATS_HEAD + "".join(f"\n## {title}\n\n{_formats(summaries)}" for title, summaries in sections.items())


def derived_values():
    """The document: the rules of `@record(environment)` and its kin, and the fields of each."""
    lists = {
        name: _wrapped(", ".join(f"`{field}`" for field in derived_record_values.FIELDS[spelling]), "")
        for name, spelling in derived_record_values.SPELLINGS.items()
    }
    return _DERIVED_VALUES.format(**lists)


def bookkeeping_copies():
    """The text of each copy of `collection_metadata_fields` and `site_name_from_path`, by its path."""
    notice = "`make docs` generates this file from common/formats/collection_metadata_fields.py; do not edit it."
    code = (ROOT / "common/formats/collection_metadata_fields.py").read_text().split('"""', 2)[2]
    patterns = "".join(f"  /^(?:{pattern})$/,\n" for pattern in collection_metadata_fields.NAMES)
    script = f"""// {notice}
const NAMES = [
{patterns}];
const STREAMS = {json.dumps(collection_metadata_fields.STREAMS)};

/** True for a field that says how a line was collected, and not what happened. */
export function isBookkeeping({{ name, value }}) {{
  return name === "stream" ? STREAMS.includes(value) : NAMES.some((names) => names.test(name));
}}
"""
    sites_notice = notice.replace("collection_metadata_fields", "site_name_from_path")
    sites_code = (ROOT / "common/formats/site_name_from_path.py").read_text().split('"""', 2)[2]
    return {
        ROOT / "scripts/collector/site_name_from_path.py": f'"""{sites_notice}"""{sites_code}',
        ROOT / "scripts/client/bookkeeping.py": f'"""{notice}"""{code}',
        ROOT / "facade/page/log/bookkeeping-fields.js": script,
    }


def _formats(summaries):
    """The formats that read only the program of their name, and then each of the others with its summary."""
    plain = [name for name, summary in summaries.items() if _names_only(name, summary)]
    others = [_wrapped(f"- **`{name}`**: {summary}.") for name, summary in summaries.items() if name not in plain]
    return _wrapped(", ".join(f"`{name}`" for name in plain), "") + "\n" + "".join(others)


def _names_only(name, summary):
    """Whether a summary names the program in the name of its format, and no further ones."""
    program = name.partition("-")[0]
    return program in summary.lower() and not re.search(r"as in |(,|;| and) [A-Z]|version|up to", summary)


def _entries(entries):
    """A list of stages or functions. A function whose use is evident needs no example."""
    lines = []
    for entry in entries:
        lines.append(_wrapped(f"- **`{entry.usage}`**: {entry.summary}."))
        if "(" not in entry.usage or entry.name in ("now", "round", "seconds", "total"):
            lines.append(f"  `{entry.example}`\n")
    return "".join(lines)


def _tables():
    for table, kind in config.all_tables().items():
        schemas = msgspec.json.schema(kind)["$defs"]
        yield f"\n## `[{table}]`\n\n{(kind.__doc__ or '').strip()}\n\n"
        for key in msgspec.structs.fields(kind):
            schema = schemas[kind.__name__]["properties"][key.encode_name]
            default = _CHOSEN_BY_SERVE.get((table, key.name)) or _default(key)
            facts = "; ".join(filter(None, (default, _limits(schema))))
            yield _wrapped(f"- **`{key.encode_name}`**: {schema['description']}.")
            if facts:
                yield _wrapped(f"  {facts[0].upper()}{facts[1:]}.")


def _default(key):
    """The default of a key in words, or nothing if the head of the page covers it."""
    if key.required:
        return "Required"
    value = _toml(key.default)
    return "" if value in ('""', "[]", "{}") else f"Default: `{value}`"


def _wrapped(text, indent="  "):
    """The text in lines of at most COLUMNS characters; the lines after the first are indented like a list item."""
    return textwrap.fill(text, COLUMNS, subsequent_indent=indent, break_on_hyphens=False) + "\n"


def _limits(schema):
    if "anyOf" in schema:
        types = {"boolean": "true or false", "integer": "a number", "string": "a text"}
        return " or ".join(_limits(part) or types[part["type"]] for part in schema["anyOf"])
    if "enum" in schema:
        return " or ".join(sorted(schema["enum"]))
    if schema["type"] == "array":
        return f"{schema.get('minItems', 0)} to {schema['maxItems']} entries"
    if "minimum" in schema and "maximum" in schema:
        return f"{schema['minimum']:,} to {schema['maximum']:,}"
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
    FORMATS.write_text(formats())
    DERIVED_VALUES.write_text(derived_values())
    for example, source in EXAMPLE_UNITS.items():
        example.write_text(source.read_text())
    for copy, text in bookkeeping_copies().items():
        copy.write_text(text)
