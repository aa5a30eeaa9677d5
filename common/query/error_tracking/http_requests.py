"""Recognises records that describe an HTTP request, whose kind is then of the form `POST /cart/* 500`.

Such a record has a method, a path and a status in its fields, under any of the usual names, and its text says no more
than that. A *form* is a text in lower case with 0 for each value (see `masking_for_patterns`).

Nodes apply the same rules to whole columns (`nodes.query.evaluation.error_tracking.message_kinds`), so the expressions
for values are RE2.
"""

import functools
import re
from collections.abc import Iterable, Mapping
from http import HTTPMethod, HTTPStatus
from typing import NamedTuple

from common.protocol.log_message import FieldValue
from common.query.conditions.condition_tree import compiled
from common.query.error_tracking.exceptions import stable_message_parts
from common.query.values.text_normalisation import as_text
from common.query.values.value_shapes import shape_of
from common.text.lazy_regex import lazy_regex

PATH_CHARACTERS = 200  # A kind has at most this much of a path.
ABSENT = "-"  # stands for the method and the path of a request that a server could not read
CACHE_SIZE = 4_096

_METHODS = "|".join([*HTTPMethod, "PROPFIND"]).lower()
METHOD_NAME = f"^(?:{_METHODS})(?:$| )"  # a known method, alone or at the start of a request line; case is ignored
# These words may precede a role in a field's name. Only the first two groups prove that a status is that of HTTP.
HTTP_WORDS = "http|response|request|downstream|edge"
HTTP_ABBREVIATIONS = "res|resp|req|sc"
_HTTP = f"(?:{HTTP_WORDS}|{HTTP_ABBREVIATIONS}|client|original|cs)"
OTHER_OWNER = lazy_regex("file|header|refer|upstream|param|query|body|err|exception|caller|source|label")
_REQUEST_KIND = lazy_regex(r"([A-Z-]+|<\*>) ([^ ]+) ([1-5][0-9][0-9])")


class Role(NamedTuple):
    """The method, the path or the status.

    Attributes:
        names: expressions for the end of a field's name, in lower case and without separators; the best comes first.
        value: it matches a valid value, and its group has the part that counts.
    """

    names: tuple[str, ...]
    value: str

    def fields_among(self, names: Iterable[str]) -> list[str]:
        """The fields that may have this role. The first one with a valid value counts."""
        ranked = ((rank, len(name), name) for name in names if (rank := _rank(self, name)) is not None)
        return [name for _, _, name in sorted(ranked)]

    def part_of(self, value: str) -> str | None:
        """What counts of a value, which for a path is its shape; None if the value is invalid."""
        match = compiled(self.value, captures=True).search(value)
        if not match:
            return None
        return shape_of(match[1]) if self is PATH else str(match[1])

    def value_in(self, fields: Mapping[str, FieldValue]) -> str | None:
        parts = (self.part_of(as_text(fields[name])) for name in self.fields_among(fields))
        return next(filter(None, parts), None)


# nginx's `request` is the whole line, as in `GET /cart HTTP/1.1`. A plain `path` may also be that of the log file.
METHOD = Role((f"{_HTTP}*(?:method|verb)", "request(?:line)?"), rf"^(?P<v>(?i:{_METHODS})|[A-Z]{{3,16}})(?:$| [/h*])")
PATH = Role(
    (f"{_HTTP}+(?:path|ur[il](?:stem)?)", "ur[il](?:path)?|request(?:line)?", "path(?:name)?",
     f"{_HTTP}*(?:target|endpoint|route)|original|full"),
    r"^(?:[A-Z]+ )?(?:https?://[^/ ]*)?(?P<v>/[^\x00-\x20?]*)",
)  # fmt: skip
STATUS = Role((f"{_HTTP}*status(?:code)?", f"{_HTTP}*code|response"), r"^(?P<v>[1-5][0-9][0-9])(?:$| [A-Z])")

# These are matched against forms (`masking_for_patterns`), which are in lower case, and have 0 for each value.
_ACCESS_LINE = lazy_regex(rf'"(?:{_METHODS}) [0/*][^"]*+"|\[0\] "(?:[^"\\]|\\.)*+(?:" 0|$)')
_REQUEST_IN_TEXT = lazy_regex(rf'\b(?:{_METHODS})[ |:]+(?:https? \S+ )?"?[0/](?!: [a-z])')
_DATA = lazy_regex(r'\{.*|(?<![\w.-])[\w.-]++=(?:"[^"]*+"|\S*+)|(?<!: )"[^"]*+"|\[[^\]]*+\]|\b\w++(?:(?:\.|::)\w++)++')
_REASON = lazy_regex("|".join(rf"\b{re.escape(status.phrase.lower())}\b" for status in HTTPStatus))
_USUAL_WORD = lazy_regex(
    r"\b(?:https?|api|web|server|client|access|log|line|canonical|router|middleware|handler|requests?|req|res|resp"
    r"|response|call|message|incoming|inbound|outgoing|(?:complet|finish|handl|serv|process|respond|receiv|return|end|execut)"
    r"(?:e|ed|ing)?|sent|done|success(?:ful(?:ly)?)?|fail(?:ed|ure)|error(?:ed)?|status|code|method|path|url|bytes|took"
    rf"|duration|ms|in|with|for|from|to|[a-z]|an|the|debug|info?|warn(?:ing)?|wrn|err|nil|null|none|true|false|{_METHODS})\b"
)
_LETTER = lazy_regex(r"[^\W\d_]")


class Request(NamedTuple):
    """The kind of a request. `path` is a shape, such as `/cart/*`."""

    method: str
    path: str
    status: str

    @classmethod
    def parse(cls, kind: str) -> "Request | None":
        """The inverse of `kind`; None for the kind of any other record."""
        match = _REQUEST_KIND.fullmatch(kind)
        return cls(*match.groups()) if match else None

    @property
    def kind(self) -> str:
        return " ".join(self)


def request_in(fields: Mapping[str, FieldValue]) -> Request | None:
    return from_parts(METHOD.value_in(fields), PATH.value_in(fields), STATUS.value_in(fields))


def from_parts(method: str | None, shape: str | None, status: str | None) -> Request | None:
    """Build a Request from its method, the shape of its path, and its status. Return None without a status.

    If the method or the path is missing, both become ABSENT.
    """
    if not status:
        return None
    if method and shape:
        path = shape.replace("<", "%3C")  # A visitor's `<*>` must not become a template.
        return Request(method.upper(), path[:PATH_CHARACTERS], status)
    return Request(ABSENT, ABSENT, status)


def is_access_line(form: str) -> bool:
    """True if a form quotes its request. The rest of such a line is the visitor's text, such as the browser."""
    return bool(_ACCESS_LINE.search(form))


@functools.lru_cache(CACHE_SIZE)
def says_more(form: str) -> bool:
    """Check whether a masked text says more than that there was a request, unlike "request completed"."""
    if is_access_line(form):
        return False
    rest = _without_usual_words(_DATA.sub(" ", form))
    if _REQUEST_IN_TEXT.search(form):  # Servers add the names of backends and handlers, so only a trouble counts.
        return bool(stable_message_parts.gist_of(rest))
    return bool(_LETTER.search(rest))


@functools.lru_cache(CACHE_SIZE)
def names_cause(error_form: str) -> bool:
    """False if the form of an error is empty, or only repeats the status, as "internal server error" does."""
    return bool(_LETTER.search(_without_usual_words(error_form)))


def _without_usual_words(form: str) -> str:
    return _USUAL_WORD.sub("", _REASON.sub("", form.replace("_", " ")))


@functools.lru_cache(CACHE_SIZE)
def _rank(role: Role, name: str) -> int | None:
    """Return how well a field's name suits a role, where 0 is best, or None if it does not.

    Fields of other objects, such as `upstream.status` or `file.path`, never count.
    """
    owner, _, last = name.lower().rpartition(".")
    if OTHER_OWNER.search(owner):
        return None
    word = re.sub("[_-]", "", last)
    return next((rank for rank, expression in enumerate(role.names) if re.fullmatch(expression, word)), None)
