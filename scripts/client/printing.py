"""Turns messages into the lines that `threefold read` prints, in the full program and in the light client."""

import json
import os
import re
import sys
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any, Literal, NamedTuple, TextIO

Format = Literal["table", "json", "ndjson"]
FORMATS: tuple[Format, ...] = ("table", "json", "ndjson")
TERMINAL_MESSAGES = 100  # `read` prints this many at a terminal by default. A pipe or a file gets all.
_INCOMPLETE = "  (not fully highlighted)"

# ANSI escape sequences.
_DIM = "\x1b[2m"
_BOLD_RED = "\x1b[31m\x1b[1m"
_CYAN = "\x1b[36m"
_LEVEL_STYLES = {"fatal": _BOLD_RED, "error": _BOLD_RED, "warn": "\x1b[33m"}
_RESET = "\x1b[0m"
# C0 without tab and line feed, DEL, C1, and Unicode's line separators and controls of direction, which reorder a line.
# Joiners and the marks of direction stay, because emoji and many scripts need them.
_CONTROL = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u206f]")


class ShownMessage(NamedTuple):
    """The parts of a message that are printed. `spans` has the start and end of each match in `text`.

    Only a brief row has a `level`, a `service` and the `failed_status` of a request, and says what it has `omitted`.
    """

    text: str
    spans: list[tuple[int, int]]
    fields: dict[str, Any]
    level: str = ""
    service: str = ""
    omitted: str = ""
    failed_status: str = ""


def as_stored(message: dict[str, Any]) -> ShownMessage:
    """The text and the fields of a message, exactly as they are stored."""
    spans = message.get("matches", {}).get("msg", [])
    return ShownMessage(message["msg"], spans, message.get("fields", {}))


@dataclass(frozen=True)
class MessageFormatter:
    """Formats messages for stdout. The full program replaces both attributes with functions from the server's code.

    Attributes:
        to_json: encodes a value, like `json.dumps`.
        for_terminal: chooses what a terminal shows of a message. A pipe or file always gets it as it is stored.
    """

    to_json: Callable[..., str] = json.dumps
    for_terminal: Callable[[dict[str, Any]], ShownMessage] = as_stored

    def pieces(self, messages: Iterable[dict[str, Any]], form: Format, *, with_context: bool = False) -> Iterator[str]:
        """Yield the output for each message as it arrives, including line breaks. A JSON array is one line.

        `with_context` says that messages around the matches are included, so that a table must mark the matches.
        """
        is_terminal = sys.stdout.isatty()  # It is a system call, which is too slow to repeat for each message.
        document = partial(self.to_json, ensure_ascii=is_terminal)
        row = self._terminal_row if is_terminal else self._plain_row
        if form == "json":
            # The bracket waits for the first message, so that a refused search prints nothing.
            is_empty = True
            for message in messages:
                yield ("[" if is_empty else ", ") + document(message)
                is_empty = False
            yield "[]\n" if is_empty else "]\n"
            return
        for message in messages:
            if form == "ndjson":
                yield f"{document(message)}\n"
                continue
            if message.get("gap"):
                yield "--\n"
            if not with_context:
                yield f"{row(message)}\n"
            elif message.get("context"):
                yield f"  {row(message)}\n"
            else:
                yield f"> {row(message)}\n"

    def document(self, value: object) -> str:
        """A value as one line of JSON."""
        # JSON always escapes the control characters below a blank, but those of C1 only with `ensure_ascii`.
        return self.to_json(value, ensure_ascii=sys.stdout.isatty())

    def row(self, message: dict[str, Any]) -> str:
        """Format a message as one row with its time, text, topic and fields.

        On a terminal, matches are highlighted and control characters are escaped.
        """
        return self._terminal_row(message) if sys.stdout.isatty() else self._plain_row(message)

    def _plain_row(self, message: dict[str, Any]) -> str:
        """Format a message for a pipe or a file, exactly as it is stored."""
        row = f"{message['time']}  {message['msg']}"
        if message.get("topic", "default") != "default":
            row += f"  @topic={message['topic']}"
        for name, value in message.get("fields", {}).items():
            row += f"  {name}={self._field_text(value, ensure_ascii=True)}"
        return row + _INCOMPLETE if message.get("matches", {}).get("incomplete") else row

    def _terminal_row(self, message: dict[str, Any]) -> str:
        is_coloured = has_colour()

        def styled(text: str, style: str = "") -> str:
            text = escaped(text, sys.stdout)
            return f"{style}{text}{_RESET}" if is_coloured and style else text

        shown = self.for_terminal(message)
        matches = message.get("matches", {})
        row = styled(message["time"], _DIM) + "  "
        row += _leading_columns(shown, styled)

        row += _highlighted_text(shown, styled)

        # Then the topic, the fields, and notes on what is left out.
        if message.get("topic", "default") != "default":
            row += styled(f"  @topic={message['topic']}", _DIM)
        for name, value in shown.fields.items():
            style = _BOLD_RED if name in matches.get("fields", ()) else _DIM
            # `styled` escapes the control characters, so other non-ASCII text can stay readable.
            row += styled(f"  {name}={self._field_text(value, ensure_ascii=False)}", style)
        if shown.omitted:
            row += styled(f"  ({shown.omitted})", _DIM)
        if matches.get("incomplete"):
            row += styled(_INCOMPLETE, _DIM)
        return row

    def _field_text(self, value: object, *, ensure_ascii: bool) -> str:
        """Return a single word as it is, and any other value as JSON, which shows where the value ends."""
        if isinstance(value, str) and value.isprintable() and " " not in value:
            return value
        return str(value) if type(value) is int else self.to_json(value, ensure_ascii=ensure_ascii)


def _leading_columns(shown: ShownMessage, styled: Callable[[str, str], str]) -> str:
    """Return the level and the service that precede the text of a row, as in "ERROR shop      ".

    `styled(text, style)` adds the colour. A failed request also shows its HTTP status, unless its level is already
    coloured as a warning or an error.
    """
    columns = ""
    status_style = _LEVEL_STYLES["error" if shown.failed_status.startswith("5") else "warn"]

    # The first column has the level. Without one, the HTTP status takes its place.
    if shown.failed_status and not shown.level:
        columns += styled(f"{shown.failed_status:<5}", status_style) + " "
    elif shown.level or shown.service:
        columns += styled(f"{shown.level.upper():<5}", _LEVEL_STYLES.get(shown.level, _DIM)) + " "
    if shown.service:
        columns += styled(f"{shown.service:<8}", _CYAN) + "  "

    # A level such as info has no colour, and would hide the failure, so the status follows.
    if shown.failed_status and shown.level and shown.level not in _LEVEL_STYLES:
        columns += styled(shown.failed_status, status_style) + " "
    return columns


def _highlighted_text(shown: ShownMessage, styled: Callable[[str, str], str]) -> str:
    """Return the text of a message, with each span that matches the search coloured red by `styled`.

    The spans must be ascending, and must not overlap. The text between them passes through `styled` too, because that
    also escapes control characters.
    """
    text = ""
    previous_end = 0
    for start, end in shown.spans:
        text += styled(shown.text[previous_end:start], "")
        text += styled(shown.text[start:end], _BOLD_RED)
        previous_end = end
    return text + styled(shown.text[previous_end:], "")


def has_colour() -> bool:
    """True if stdout is a terminal, and the user has not turned colours off."""
    return sys.stdout.isatty() and not os.environ.get("NO_COLOR")


def escaped(text: str, stream: TextIO) -> str:
    """Escape control characters for a terminal, as `process_setup.printable` does, which the client cannot import."""
    if not stream.isatty():
        return text
    return _CONTROL.sub(_escape, text)


def _escape(control: re.Match[str]) -> str:
    code = ord(control[0])
    return f"\\x{code:02x}" if control[0] <= "\xff" else f"\\u{code:04x}"


def read_limit(given: int | None, *, wants_all: bool) -> int | None:
    """Return how many messages `read` prints, or None for all. `given` is `--limit`, and `wants_all` is `--all`."""
    if wants_all:
        return None
    if given is None and sys.stdout.isatty():
        return TERMINAL_MESSAGES
    return given


def cut_note(limit: int) -> str:
    """The note of `read` when more messages match than it has printed."""
    return f"output was cut at the limit of {limit}; use --all or --limit for more"
