"""Masks what differs between runs, and compares an answer with a recorded one."""

import json
import re

# Explanations for people, which may be reworded. A field or a group of such a name is data.
PROSE = {"detail", "errorMessage", "hint", "message", "reason", "refusal", "suggestion_reasons", "title"}
PROSE |= {"server_errors_hint"}  # It repeats a part of `hint`.
PROSE |= {"markdown"}  # It is an error's page as text, for a ticket or a chat.
DATA = {"by", "fields"}
PER_REQUEST = {"request_id", "took", "traceparent"}
PER_REQUEST |= {"etag"}  # That of a mark includes its time.
INCIDENTAL = {"events", "warnings"}  # lists whose items depend on the machine

_MASKS = (
    (r"\bc1\.[\w.-]+", "<confirmation>"),
    (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "<id>"),
    (r"\b([0-9a-f]{16})-[0-9a-f]{8}\b", r"\1-<version>"),  # a change of a mark, for an undo
    # The cases send times of 2021. These and the epoch stay; any other comes from the clock.
    (r"(?!2021|1970)\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z", "<time>"),
    (r"(?!2021|1970)\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d", "<seconds>"),
    (r"(?!2021|1970)\d{4}-\d\d-\d\dT\d\d%3A\d\d%3A[\d.]+Z", "<time>"),  # in a link
    (r"127\.0\.0\.1:\d+", "<address>"),
    (r"\bp1\.[\w.-]*", "<position>"),
)


def parsed(text, only=""):
    """The part of an answer that holds a body or an output: its `json`, its `lines`, or what `only` selects."""
    if only == "names":
        return {"has": sorted(set(_property_names(json.loads(text), "")))}
    if only:
        return {"has": sorted(set(masked(re.findall(only, text, re.MULTILINE))))}
    lines = [_json_or_text(line) for line in text.removesuffix("\n").split("\n")] if text else []
    return {"json": lines[0]} if len(lines) == 1 and not isinstance(lines[0], str) else {"lines": lines}


def masked(value, name="", *, is_data=False):
    """A value with placeholders for ids, times of the clock, addresses, cursors, durations and prose."""
    match value:
        case dict():
            return {key: masked(item, key, is_data=is_data or name in DATA) for key, item in value.items()}
        case list():
            return [masked(item, is_data=is_data) for item in value]
        case str() if value and name in PROSE and not is_data:
            return "<prose>"
        case int() | str() if name in PER_REQUEST and not is_data:
            return f"<{type(value).__name__}>"
        case str():
            for pattern, placeholder in _MASKS:
                value = re.sub(pattern, placeholder, value)
    return value


def differences(recorded, actual, path=""):
    """(path, description) for each part of a recorded answer that the actual one does not contain.

    An object may gain properties, and `has` may gain items. Other lists keep their length and their order.
    """
    if path == "has":
        yield from ((f"has.{item}", "is missing") for item in recorded if item not in actual)
    elif isinstance(recorded, dict) and isinstance(actual, dict):
        for name, value in recorded.items():
            inner = f"{path}.{name}" if path else name
            if name in actual:
                yield from differences(value, actual[name], inner)
            else:
                yield inner, f"was {value!r}, is missing"
    elif isinstance(recorded, list) and isinstance(actual, list) and len(recorded) == len(actual):
        for index, pair in enumerate(zip(recorded, actual, strict=True)):
            yield from differences(*pair, f"{path}.{index}")
    elif type(recorded) is not type(actual) or recorded != actual:
        yield path, f"was {recorded!r}, is {actual!r}"


def _json_or_text(line):
    """A line of JSON, also as the data of an event, is compared by its content."""
    if line.startswith("data: "):
        return {"data": _json_or_text(line.removeprefix("data: "))}
    try:
        return json.loads(line) if line.startswith(("{", "[")) else line
    except ValueError:
        return line


def _property_names(value, path):
    """The paths of all properties in a document."""
    if isinstance(value, dict):
        for name, item in value.items():
            yield path + name
            if name not in INCIDENTAL:
                yield from _property_names(item, f"{path}{name}.")
    elif isinstance(value, list):
        for item in value:
            yield from _property_names(item, path)
