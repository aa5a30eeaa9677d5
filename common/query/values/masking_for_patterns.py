"""Masks the varying values in a message, so that similar messages can be counted as one pattern.

The result is the message's *form*: "Took 12 ms on web-1" has the form "took 0 ms on 0". The digit 0 (VALUE) stands for
any number, path, address, id or date. `AM` and `PM` remain, so a message with such a time may have two forms. A
*template* is a form in which 1 (ANY_WORD) may stand for any word. Neither has any other digits.

A form depends only on the normalised text that the search index stores, so nodes need not read the original texts. The
form of a message also includes that of its error field, because structured loggers write "request failed" for any
cause. Nodes apply the same STEPS to whole columns (`nodes.query.evaluation.masked_message_patterns`).
"""

import functools
import re
from collections.abc import Mapping
from typing import Any, NamedTuple

import re2

from common.formats.ansi_colours import COLOUR_IN_PATTERN
from common.formats.unwrap_inner_message import NORMALISED_BEFORE_MESSAGE, NORMALISED_CRI_PREFIX
from common.protocol.log_message import FieldValue
from common.query.error_tracking.root_cause_exception import ERROR_FIELDS
from common.query.values.text_normalisation import as_text, folded

VALUE, ANY_WORD = "0", "1"
WILDCARDS = {VALUE: "<#>", ANY_WORD: "<*>"}  # how queries spell them
READ_CHARACTERS = 1_000  # of a message, without its wrapper and its stack frames, decide its form
FORM_CHARACTERS = 400

_BEFORE_CAUSE = "  "  # no form has two blanks in a row
_DELIMITERS = r""" ,;:=|"'()\[\]{}<>"""
_WORD = f"[^{_DELIMITERS}]+"
SPELLED_WORD = f"(?:{WILDCARDS[VALUE]}|[^{_DELIMITERS}])+"  # a word in a result of `spelled`
_PART = r"[a-z0_.@$%+~*#&?!^/\\\x{c0}-\x{52f}-]"  # of a value; scripts without spaces between words are left out
_STRING = r'"((?:[^"\\]|\\.)*)"'
_MONTH, _DAY = "(?:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)", "(?:mon|tue|wed|thu|fri|sat|sun)"
_DOMAIN = r"(?:(?:com?|net|org|edu|gov|ac)(?:\.[a-z]{2})?|io|dev|cn|de|uk|jp|ru|fr|local|internal)"
_EXTENSION = "(?:exe|dll|pdf|png|jpe?g|gif|svg|txt|csv|json|xml|ya?ml|html?|docx?|xlsx?|zip|gz|tmp)"


class Step(NamedTuple):
    """Replaces all matches of an RE2 expression."""

    expression: str
    replacement: str


class Wrapper(NamedTuple):
    """Some steps that apply only to the texts that match an RE2 expression."""

    expression: str
    steps: tuple[Step, ...]


def _wrapper(before: str) -> Wrapper:
    """A wrapper that extracts and unescapes the quoted string after the expression `before`."""
    expression = f"(?s)^{before}{_STRING}.*"
    escapes = Step(r"\\r", ""), Step(r"\\n", "\n"), Step(r"\\t", "\t"), Step(r'\\(["\\/])', r"\1")
    return Wrapper(expression, (Step(expression, r"\1"), *escapes))


WRAPPERS = (
    Wrapper(NORMALISED_CRI_PREFIX, (Step(NORMALISED_CRI_PREFIX, ""),)),
    *map(_wrapper, NORMALISED_BEFORE_MESSAGE),
)
CLEANING = (
    Step(rf"{COLOUR_IN_PATTERN}|^\s+", ""),
    Step(r"([^\s{\[])\r?(?:\n[ \t][^\n]*)+", r"\1"),  # the frames of a stack trace
)
STEPS = (
    Step(r"[\x00-\x20\x7f-\xa0]+", " "),
    Step(r"<[*#]>|\b[a-z]+://[^ \"'<>)\]]*|\b[a-z]:\\[^ \"',]*", VALUE),  # our own wildcards, URLs, paths of Windows
    Step(rf"(^|[{_DELIMITERS}])\.{{0,2}}/(?:{_PART}|=)+", r"\10"),  # paths
    Step(rf"[a-z]@[a-z]|[a-z]\.{_DOMAIN}($|[{_DELIMITERS}])|\b[a-f]{{8,}}\b", r"0\1"),  # addresses, ids
    Step(rf"[a-z]\.{_EXTENSION}($|[{_DELIMITERS}])", r"0\1"),  # names of files
    Step(r"[a-z]\.[a-z]+(:0)", r"0\1"),  # a host with its port, or a file with its line
    Step(rf"\b{_MONTH} 0 0:0:0 [^ ]+( [^ ]+\[0\]| kernel:)", r"0\1"),  # the time and host of syslog
    Step(r" \[[^\[\]]+\]( [a-z]+(?:\.[a-z0]+){2})", r" [0]\1"),  # the thread before a logger, as Log4j writes it
    Step(r"0([a-z]*(?:rror|xception))\b", r"#\1"),  # Http2Error is not a value
    Step(f"{_PART}*0{_PART}*", VALUE),
    Step(r"\b[a-f]{2}((?::(?:0|[a-f]{1,4}\b)){2,})|0(?::+(?:0|[a-f]{1,4}\b)){2,}", VALUE),  # MAC and IPv6 addresses
    Step(rf"\b(?:{_DAY},? )?(?:0 )?{_MONTH} 0|0 (?:(?:[kmgt]i?)?b|sec)\b", VALUE),
    Step(r" <0($|[ ,])", r" 0\1"),  # a bound, as in "took <1 ms"
    Step(r"(0 [a-z]+) \(0\)", r"\1"),  # the same in another unit, as in "2048 bytes (2 KB)"
    Step(r"0(?:[ ,;:|]+0| ?\(0?\))+", VALUE),  # times, lists of any length, and a name with its address
    Step(r"0(?: -)* 0|0(?: -)+($|[ \]])", r"0\1"),  # a dash for an absent value
    Step(r"^ | $", ""),
)

_HEX_NUMBER = re.compile("(?<![a-f])[a-f]*+[0-9][0-9a-f]*")  # as in normalised texts
_NO_ERRORS = frozenset(("<nil>", "nil", "null", "none", "true", "false", "-", VALUE))
_WILDCARD = re.compile("(<[*#]>)")
_WORDS = re.compile(f"({_WORD})")


def form_of(text: str) -> str:
    """Return the form of a text: unwrapped from JSON or logfmt, in lower case, and with 0 for each value."""
    form = _HEX_NUMBER.sub(VALUE, folded(text))
    for expression, steps in WRAPPERS:
        if _compiled(expression).search(form):
            form = _applied(steps, form)
    return _applied(STEPS, _applied(CLEANING, form)[:READ_CHARACTERS])[:FORM_CHARACTERS]


def error_of(fields: Mapping[str, FieldValue]) -> str:
    """The error that the fields of a message name, or ""."""
    return next((as_text(fields[name]) for name in ERROR_FIELDS if name in fields), "")


def with_error(form: str, error: str) -> str:
    """The form of a message, given those of its text and of its error."""
    return form if error in form or error in _NO_ERRORS else f"{form}: {error}"[:FORM_CHARACTERS]


def with_cause(form: str, cause: str) -> str:
    """The form of a message, followed by the form of the root cause in its stack trace, if it has one."""
    return f"{form}{_BEFORE_CAUSE}{cause}" if cause else form


def split_cause(template: str) -> tuple[str, str]:
    """The inverse of `with_cause`, also for a template of such forms."""
    start, separator, cause = template.rpartition(_BEFORE_CAUSE)
    return (start, cause) if separator else (template, "")


def split(template: str) -> list[str]:
    """Split a template into words (odd indices) and separators (even indices)."""
    return _WORDS.split(template)


def expression_of(template: str) -> str:
    """The RE2 expression for the forms that fit a template."""
    return f"^{_WORD.join(map(re2.escape, template.split(ANY_WORD)))}$"


def fits(form: str, template: str) -> bool:
    return bool(_compiled(expression_of(template)).search(form)) if ANY_WORD in template else form == template


def parsed(pattern: str) -> str:
    """The template that the value of `@pattern=` spells."""
    digits = {wildcard: digit for digit, wildcard in WILDCARDS.items()}
    return "".join(digits.get(piece) or _HEX_NUMBER.sub(VALUE, folded(piece)) for piece in _WILDCARD.split(pattern))


def spelled(template: str) -> str:
    """The inverse of `parsed`."""
    return template.replace(VALUE, WILDCARDS[VALUE]).replace(ANY_WORD, WILDCARDS[ANY_WORD])


def shown(template: str, example: str = "") -> str:
    """Format a template for display, with `<*>` for everything that varies.

    In a template, the digits 0 and 1 stand for a masked value and a varying word, and all is in lower case. Each word
    takes its capitals from `example`, a message that fits. So "took 0 ms" with "Took 12 ms" gives "Took <*> ms".
    """
    example = example[: 10 * READ_CHARACTERS]
    lowered, start, pieces = example.lower(), 0, []

    # The split alternates between words (even indices) and runs of delimiters and placeholders (odd ones).
    for index, piece in enumerate(re.split(f"([{_DELIMITERS}01]+)", template)):
        word = piece
        if "#" in piece and (name := re.search(re.escape(piece).replace(r"\#", "[0-9a-f]{1,9}", 1), lowered)):
            word = name[0]  # A "#" stands for digits inside a name, as in Http2Error, so take those from the example.

        # Copy a word from the example if it occurs there after `start`. That needs lower-casing to have kept the
        # example's length. Otherwise use the template's own piece, with its placeholders as wildcards.
        if index % 2 or len(lowered) != len(example) or (word_start := lowered.find(word, start)) < 0:
            pieces.append(re.sub("[01]", WILDCARDS[ANY_WORD], piece))
        else:
            start = word_start + len(word)
            pieces.append(example[word_start:start])
    return "".join(pieces)


def _applied(steps: tuple[Step, ...], text: str) -> str:
    for expression, replacement in steps:
        before, group, after = replacement.partition(r"\1")
        text = _compiled(expression).sub(functools.partial(_replaced, before, bool(group), after), text)
    return text


def _replaced(before: str, has_group: bool, after: str, match: Any) -> str:
    return before + ((has_group and match[1]) or "") + after


@functools.lru_cache(maxsize=256)
def _compiled(expression: str) -> Any:
    return re2.compile(expression)
