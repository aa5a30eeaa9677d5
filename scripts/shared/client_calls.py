"""What the commands share when they call the client: its errors as ApiError, query parameters, and storing lines."""

import contextlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from common.errors import FatalError
from common.text.bytes_to_text import why_no_text
from scripts.client import Error, flags, sending


class ApiError(FatalError):
    """Raised when no server can be reached, or one refuses a request; the text is the reason."""


def query(fields: Iterable[str] = (), **given: str | None) -> dict[str, str]:
    """Query parameters from `fields` (each NAME=VALUE) and the others; `since` and `until` become `from` and `to`."""
    names = {"since": "from", "until": "to"}
    parameters = {names.get(name, name): value for name, value in given.items() if value is not None}
    return parameters | {f"field.{name}": value for name, value in field_options(fields).items()}


def field_options(given: Iterable[str]) -> dict[str, str]:
    """Fields by name, each given as NAME=VALUE; raises ApiError if one has another form."""
    with own_errors():
        return flags.field_values(given)


def stored(
    client: sending.Destination, lines: Sequence[bytes], fields: Mapping[str, str], *, may_repeat: bool
) -> Iterator[dict[str, Any]]:
    """Store each line as a message, like `sending.store_lines`, with the server's diagnosis of wrong encodings."""
    return sending.store_lines(client, lines, fields, may_repeat=may_repeat, why_no_text=why_no_text)


@contextlib.contextmanager
def own_errors() -> Iterator[None]:
    """Turn the errors of the client into ApiError, whose text a command prints."""
    try:
        yield
    except (Error, ValueError) as error:
        raise ApiError(str(error)) from error
