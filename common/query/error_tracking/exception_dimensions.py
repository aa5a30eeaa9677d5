"""Derives values from the exception in a message: `@error(type)` and the like, and the kinds that alerts group by.

An alert rule for new kinds of errors groups messages by a text with two parts:

- The *form* is the message with its varying values masked (see `masking_for_patterns`). Similar forms may later be
  merged.
- The *signature* must be exactly equal. It has the error's type, the identifiers in its message (its *names*), and
  perhaps its frame. A name is *doubtful* if it may be a user's value instead of a part of the code.
"""

import functools
import re
from collections.abc import Mapping
from typing import NamedTuple

from common.protocol.log_message import FieldValue
from common.query.error_tracking import root_cause_exception
from common.query.error_tracking.exceptions import remote_hosts, sentry_events, stable_message_parts
from common.query.grouping.group_by_dimensions import ERROR_PARTS, REMOTE_HOST
from common.query.values import masking_for_patterns
from common.query.values.text_normalisation import as_text
from common.text.lazy_regex import lazy_regex

BEFORE_SIGNATURE = "\t"  # no form has a control character
BEFORE_NAMES = "\n"  # in a signature
FORM_PLACE = "\x1c"  # in the signature of an exception without a frame, where the form of its message belongs
AROUND_QUOTE = "\x1d"  # encloses the quote at the end of a key; see `classify_record`
AFTER_DOUBTFUL_NAME = " ?"  # ends a signature whose name is often a user's value
CACHED_FORMS = 4_096

_DATE_WORD = (
    r"(?:mon|tues|wednes|thurs|fri|satur|sun)day|january|february|march|april|june|july|august|september|october"
    r"|november|december"
)
_SHORT_DATE_WORD = r"mon|tues?|wed|thu|thurs|fri|sat|sun|jan|feb|mar|apr|may|jun|jul|aug|sept?|oct|nov|dec"
_DATE_PART = rf"(?:0|{_DATE_WORD}|{_SHORT_DATE_WORD}|[ap]m|utc|gmt|bst|[cew]es?t|[ecmp][sd]t)\b"
_MAY_BE_DATE = lazy_regex(rf"\b{_DATE_PART}(?:\.?,? (?:(?:of|at|the) )?{_DATE_PART})*")
_IS_DATE = lazy_regex(rf"0|{_DATE_WORD}")  # "may" and "sat" alone are ordinary words
_QUOTED_VALUE = lazy_regex(rf"(?<=[a-z:=] )(?:{stable_message_parts.QUOTED})|(?<=\))=\(.*\)")
_QUOTED_OPERAND = lazy_regex(r'(?<=[a-z] )"[^"]*+"(?=: )')  # Go writes `parsing "x": invalid syntax`
# Pairs of logfmt after a text. If the error has escapes, the form ends with a plain copy of it
# (`masking_for_patterns.with_error`).
_ERROR_PAIR = lazy_regex(r' err(?:or)?=(?:"([^"\\]*+)\\.*?: (?=\1)|"(?P<quoted>[^"\\]*+)".*)')
_OTHER_PAIR = lazy_regex(r' (?!(?:msg|message|event)=)[\w.]++=(?:"[^"]*+"|\S*+)')
# Node.js prints the same message for `prefs[user]` and `prefs.ann`.
_MISSING_OBJECT = ("Cannot read properties", "Cannot set properties")
_TROUBLE = lazy_regex(stable_message_parts.TROUBLE)


class OwnWords(NamedTuple):
    """What precedes an exception without a stack trace; see `own_words.py`.

    Attributes:
        form: the masked words before the exception's name, in the text or the field that has it.
        follow_text: the form of the record's text precedes them.
        host: the detail for a host that only the whole text names, or "".
    """

    form: str
    follow_text: bool
    host: str


class ErrorFeatures(NamedTuple):
    """What the error in a message adds to its kind.

    Attributes:
        cause: the line of the root cause, whose form counts; or "".
        counts_text: the form of the message counts too.
        has_trace: the exception has frames, so it is not just a word in a URL.
        is_template: `cause` is the logger's template instead, which may replace the message.
        is_quoted: it is a Sentry event whose logged copy has no frame, and so ends with its message.
        copy: the features of an event's logged copy, if that has frames but may have another kind.
        details: what divides the kind into parts; see `kind_details`. FORM_PLACE in it stands for the form of `cause`.
    """

    signature: str = ""
    cause: str = ""
    counts_text: bool = True
    has_trace: bool = False
    is_template: bool = False
    is_quoted: bool = False
    copy: "ErrorFeatures | None" = None
    details: str = ""
    words: OwnWords | None = None

    @property
    def exact_text(self) -> str:
        """All that is taken from the message without masking its numbers."""
        return self.signature + self.details + (self.copy.exact_text if self.copy else "")


def part_of(dimension: str, text: str, fields: Mapping[str, FieldValue]) -> str | None:
    """The value of one of ERROR_PARTS. As with `@service`, a stored field of that name wins."""
    if dimension in fields:
        return as_text(fields[dimension])
    cause = root_cause_exception.root_cause(text, fields)
    if dimension == REMOTE_HOST:
        return remote_host_of(text, fields, cause) or host_beside(cause) or None
    return (getattr(cause, ERROR_PARTS[dimension]) or None) if cause else None


def remote_host_of(text: str, fields: Mapping[str, FieldValue], cause: root_cause_exception.RootCause | None) -> str:
    """Return the masked host to which a call has failed, as a record's exception or its plain error names it; or ""."""
    if cause and (host := cause.remote_host):
        return host
    if cause and cause.frame and cause.language != "go":
        return ""
    return remote_hosts.in_plain_error(masking_for_patterns.error_of(fields)) or remote_hosts.in_plain_error(text)


def host_beside(cause: root_cause_exception.RootCause | None) -> str:
    """Return the masked host in the whole text that names an exception without a stack trace, or ""."""
    return remote_hosts.in_whole_text(cause.mention.source) if cause and cause.mention else ""


def features_of(text: str, fields: Mapping[str, FieldValue]) -> ErrorFeatures:
    """Extract what tells one error from another in a message, so that an alert rule can recognise new errors.

    The main result is a *signature*: the exception's type and the identifiers in its message, such as the name of a
    missing attribute. Errors with different signatures are never grouped together.
    """
    cause = root_cause_exception.root_cause(text, fields)
    cause = cause and (cause.grouped_as or cause)
    if fingerprint := sentry_events.custom_fingerprint(fields):
        return fingerprint_features(fingerprint, cause.default_kind if cause else "")
    if not (cause and cause.type):
        return untyped_features(text, fields, cause)

    identifiers = cause.names
    if not identifiers:
        # Use the missing key of a KeyError or the like. It may be a user's value, so it is flagged as doubtful unless
        # the error has a stack frame.
        missing_key = cause.doubtful_key
        identifiers = missing_key if cause.frame else _flag_doubtful(missing_key)
    return ErrorFeatures(_signature(cause.type, identifiers), cause.line)


def fingerprint_features(fingerprint: str, default_kind: str) -> ErrorFeatures:
    """Like `features_of`, for a Sentry event whose program has chosen a fingerprint. That alone identifies its kind."""
    return ErrorFeatures(sentry_events.custom_kind(fingerprint, default_kind), counts_text=False, has_trace=True)


def untyped_features(
    text: str, fields: Mapping[str, FieldValue], cause: root_cause_exception.RootCause | None
) -> ErrorFeatures:
    """Like `features_of`, for an error without an exception type, such as a database's "no such column: price".

    Its signature has the identifiers in the first line of the text and of its error field, here `price`. A missing
    dictionary key is flagged as doubtful, because it may be user data.
    """
    first_lines = []
    for part in (text, masking_for_patterns.error_of(fields)):
        if root_cause_exception.has_clue(part):  # This cheaply rules out most texts that describe no error.
            first_line, _, _ = part[: masking_for_patterns.READ_CHARACTERS].partition("\n")
            first_lines.append(first_line)
    line = " ".join(first_lines)

    missing_key = stable_message_parts.missing_key(line)
    identifiers = _flag_doubtful(missing_key) or stable_message_parts.names_in(line)
    return ErrorFeatures(_signature("", identifiers), cause.line if cause else "")


def signature_of(cause: root_cause_exception.RootCause, suffix: str = "") -> str:
    """Return an exception's kind, such as `KeyError at cart.py:total: vat`, with `suffix` appended, as a signature.

    A signature has a separator before the identifiers from the message (`vat`), so that they can be found again. They
    are flagged as *doubtful* if they may be a user's value rather than a name from the code.
    """
    names = cause.names or ("" if cause.frame else cause.doubtful_key)
    if not names:
        return cause.kind + suffix

    # Node.js words "Cannot read properties" alike for `prefs[user]` and `prefs.ann`, so that name is doubtful too.
    is_doubtful = not cause.names or cause.message.startswith(_MISSING_OBJECT)
    return _signature(cause.kind.removesuffix(names), _flag_doubtful(names + suffix) if is_doubtful else names + suffix)


def kind_text(form: str, cause_form: str, features: ErrorFeatures) -> str:
    """Return the text by which a rule groups a message, given the forms of the message and of its root cause."""
    form = without_values(form, masks_quotes=False) if features.counts_text else ""
    form = masking_for_patterns.with_cause(form, without_values(cause_form, masks_quotes=False))
    return f"{form}{BEFORE_SIGNATURE}{features.signature}" if features.signature else form


def _flag_doubtful(name: str) -> str:
    """Mark a name that may be user data. A rule stops reporting an error sooner if such names keep changing."""
    return name + AFTER_DOUBTFUL_NAME if name else ""


def _signature(place: str, names: str) -> str:
    return f"{place}{BEFORE_NAMES}{names}" if names else place


@functools.lru_cache(CACHED_FORMS)
def without_values(form: str, *, masks_quotes: bool) -> str:
    """Mask the dates in a form, which is a message whose numbers and ids are already masked.

    With `masks_quotes`, also mask its quoted values, and drop its logfmt pairs other than the message and the error.
    Ordinary forms keep all these, and cannot be changed because saved queries name them.
    """
    form = _MAY_BE_DATE.sub(_masked_date, form)
    if not masks_quotes:
        return form
    # Turn `failed user=ann err="timeout"` into `failed: timeout`, the same form that JSON would give.
    if pair := _ERROR_PAIR.search(form):
        text = _OTHER_PAIR.sub("", form[: pair.start()])
        form = f"{text}: {pair['quoted'] or form[pair.end() :]}"
    return _QUOTED_VALUE.sub(_masked_quote, _QUOTED_OPERAND.sub(masking_for_patterns.VALUE, form))


def _masked_date(match: re.Match[str]) -> str:
    return masking_for_patterns.VALUE if _IS_DATE.search(match[0]) else match[0]


def _masked_quote(match: re.Match[str]) -> str:
    """Quotes may also hold the error itself."""
    return match[0] if _TROUBLE.search(match[0]) else masking_for_patterns.VALUE
