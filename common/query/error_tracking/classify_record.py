"""Computes the kind of a record, which is the class of similar messages that users see as `@record(kind)`.

Internally, a kind is a *key*: a *form*, a tab and a *signature*, of which either may be missing. The form is the text
with its varying values masked, and similar forms may be merged into a template. The signature must match exactly.

| the record has | form               | signature                                 | users see                  |
| -------------- | ------------------ | ----------------------------------------- | -------------------------- |
| a failed unit  |                    | its name                                  | `shop.service failed`      |
| a failed job   |                    | the name in its check-in                  | `cron job backup failed`   |
| a fingerprint  |                    | that of a Sentry event                    | `[bank, timeout]`          |
| an exception   |                    | `@error(kind)` with its code              | `Error at a.js:f (EPIPE)`  |
| ... no frame   | `bank 0 is down`   | its type and code, around FORM_PLACE      | `Error - bank <#> is down` |
| a request      |                    | the method, the path's shape, the status  | `POST /cart/* 500`         |
| a template     | `cannot sync 0`    |                                           | `cannot sync <#>`          |
| anything else  | `took 0 ms`        | for rules, the columns that it names      | `took <#> ms`              |

*Details* such as `; Caller: cart.py:pay` follow the signature, or the form if there is none; see `kind_details.py`.

The key of a Sentry event may end with a *quote*, between two AROUND_QUOTE. That is the end of its logged copy's kind,
if the copy cannot have the event's own kind, as when Go logs an error without a trace. See `logged_copies.py`. A quote
does not tell kinds apart, so pass a key through `listed` before you compare it or count by it.

The key of an exception without a stack trace ends with the *words* that precede its name; see `own_words.py`.
"""

import functools
import itertools
import re
from collections.abc import Iterable, Mapping
from typing import Literal

from common.formats.stack_trace_languages.parsing_helpers import PANIC
from common.protocol.log_message import FieldValue
from common.query.error_tracking import (
    exception_dimensions,
    http_requests,
    kind_details,
    own_words,
    root_cause_exception,
    sender_templates,
    sentry_fields,
)
from common.query.error_tracking.exception_dimensions import (
    AFTER_DOUBTFUL_NAME,
    AROUND_QUOTE,
    BEFORE_NAMES,
    BEFORE_SIGNATURE,
    CACHED_FORMS,
    FORM_PLACE,
    ErrorFeatures,
    OwnWords,
)
from common.query.error_tracking.exceptions import below_headings, remote_hosts, sentry_events, stable_message_parts
from common.query.error_tracking.http_requests import ABSENT, Request
from common.query.error_tracking.root_cause_exception import RootCause
from common.query.error_tracking.wildcard_matching import ANY
from common.query.grouping.group_by_dimensions import COMPUTED_CHARACTERS
from common.query.values import masking_for_patterns
from common.query.values.text_normalisation import FAILED_UNIT, as_text
from common.text.lazy_regex import lazy_regex

SIGNATURE_CHARACTERS = masking_for_patterns.FORM_CHARACTERS - len(BEFORE_SIGNATURE)
QUOTE_WORDS = 3  # A quote has at least this many words.
DETAIL_FORM_CHARACTERS = 200  # of a form that stands in a detail
NO_MESSAGE = "no message"  # the form of an exception that has neither a frame nor a message

Category = Literal["exception", "request", "pattern"]

_ERROR_FIELD = lazy_regex(r"(?i)(?:^|\.)(?:err(?:or)?|exception)(?:[._]?(?:message|msg|errmsg))?$")
_SEPARATOR = lazy_regex(f"[{FORM_PLACE}{AROUND_QUOTE}]")
_DIGITS = lazy_regex("[0-9]+")
_CODE = lazy_regex(r" \(([^()]+)\)$")
_MADE_UP_ERROR = lazy_regex(r"failed with status code \d+")  # pino-http adds this exception to each 5xx.
_WRAPPER_TYPE = lazy_regex(r"\.(?:[a-z]+Error|errorString)$")  # Go's generic types, such as `fmt.wrapError`
# These come from libraries that are written in C, and so have no frames. In JavaScript, only parsers raise SyntaxError.
_BUILT_IN_LIBRARY_ERROR = lazy_regex(r"(?:sqlite3|psycopg2|MySQLdb|orjson|struct|binascii|zlib)\.|SyntaxError$")

# An error may name the affected user, as in "tariff of ann: connection refused" or "user ann not found".
_PERSON = r"(?:user|customer|account|member|tenant|patient|client|guest) "
_NAME = rf"(?!{stable_message_parts.TROUBLE}|(?:not|is|was|has|does)\b)[^\W\d][\w.-]*+"
_SUBJECT = lazy_regex(
    rf"\b(?:\w++ (?:of|for) |{_PERSON}){_NAME}(?=(?: failed)?: )"
    rf"|\b{_PERSON}{_NAME}(?= (?:not|is|was|has|does|already)\b)"
)
# In "health check for redis failed", that place names a part of the system instead, which tells problems apart.
_SYSTEM_PART = lazy_regex(
    r"^(?:out|wait|(?:health)?check|probe|ping|connect|pool|client|lookup|backup|job|task|start|init|deploy|config)"
    r"\w* (?:of|for) "
    r"|(?:sql|db|database|postgres|redis|kafka|mongo|mq|search|cache|queue|smtp|ldap|storage|service|server|api)$"
)


def key_of(text: str, fields: Mapping[str, FieldValue]) -> str:
    """Return the key that identifies a record's kind (class of similar messages), given its text and its fields.

    The key comes from the record's exception, its HTTP request, or the *forms* of its text and its error field. A form
    is a text with its varying values masked, such as "took 0 ms".
    """
    features = features_of(text, fields)
    error = next((as_text(fields[name]) for name in error_fields(fields)), "")
    request = http_requests.request_in(fields)
    return combined(features, request, _form_of(text), _form_of(error), _form_of(features.cause))


def features_of(text: str, fields: Mapping[str, FieldValue]) -> ErrorFeatures:
    """Return what the error in a record contributes to the key by which similar records are grouped.

    A failed systemd unit, the fingerprint of a Sentry event, or an exception with a type identifies the group by
    itself. The result then has a signature such as "shop.service failed", and `counts_text` is False, so that the
    record's text is ignored.
    """
    if unit := as_text(fields.get(FAILED_UNIT, "")):
        signature = " ".join([*unit.split(), "failed"])  # Splitting removes any tab, which would divide the key.
        return ErrorFeatures(signature[:SIGNATURE_CHARACTERS], counts_text=False)

    cause = root_cause_exception.root_cause(text, fields)
    cause = _without_separators(cause and (cause.grouped_as or cause))
    features = _features_with_details(text, fields, cause)
    may_have_logged_copy = sentry_events.is_event(fields) or features.is_template
    return _with_copy(features, cause) if may_have_logged_copy else features


def _features_with_details(text: str, fields: Mapping[str, FieldValue], cause: RootCause | None) -> ErrorFeatures:
    """Return the features of an error, with the details that say where it came from."""
    features = _refined(_features_of_cause(text, fields, cause), fields, cause)
    fingerprint = sentry_events.custom_fingerprint(fields)
    if features.is_template or (fingerprint and not fingerprint.startswith(sentry_events.DEFAULT)):
        return features

    host = exception_dimensions.remote_host_of(text, fields, cause)
    host_detail = _host_detail(host)
    if not (cause and cause.type) or features.counts_text:
        below = below_headings.in_text(text) or below_headings.in_text(masking_for_patterns.error_of(fields))
        return features._replace(details=_cause_detail(below) + host_detail)

    below = below_headings.in_exception(cause.type, cause.message, cause.trace or text)
    if not cause.frame:
        if not fingerprint and features.signature.startswith(cause.type):
            features = _with_words(features, cause, has_host=bool(host))
        return features._replace(details=_cause_detail(below) + host_detail)
    # The stack of a Go error shows where it was reported, often in one place for all. Its text shows what has failed.
    if cause.language == "go" and cause.type != PANIC:
        context = sentry_events.outer_message(cause.trace) or cause.message
        context_detail = f"; Context: {FORM_PLACE}" if context else ""
        return features._replace(cause=_without_proper_names(context), details=context_detail + host_detail)

    surroundings = cause.surroundings
    details = kind_details.detail("Folder", surroundings.folder)
    if below:
        features = features._replace(cause=below)
        details += f"; Cause: {FORM_PLACE}"
    # If a function fails by itself, it has one bug, whoever calls it. If it only passes a call on, each caller has one.
    if surroundings.has_library_failed or cause.is_remote or _BUILT_IN_LIBRARY_ERROR.match(cause.type):
        details += kind_details.detail("Caller", surroundings.caller)
    return features._replace(details=details + host_detail)


def _host_detail(host: str) -> str:
    """A masked address tells nothing apart, so it is no detail."""
    return kind_details.detail("Host", "" if host == remote_hosts.NUMBERED else host)


def _with_words(features: ErrorFeatures, cause: RootCause, *, has_host: bool) -> ErrorFeatures:
    """Add what precedes the name of an exception without a stack trace."""
    if not cause.mention:
        return features
    host_detail = "" if has_host else _host_detail(exception_dimensions.host_beside(cause))
    words = OwnWords(_form_of_words(cause.mention.before), cause.mention.follows_text, host_detail)
    return features._replace(words=words, cause=cause.message if words.follow_text else features.cause)


def _without_proper_names(context: str) -> str:
    """Mask the names that end the steps of a wrapped error, as in "place order: charge Mary Jane: timeout".

    Go's authors write errors in lower case, so capitalised words come from the data. `GetUser` and `JSON` stay.
    """
    *steps, root_message = context.split(": ")
    masked_steps = []
    for step in steps:
        verb, *words = step.split(" ")
        kept = list(itertools.dropwhile(_is_proper_name, reversed(words)))[::-1]
        masked_steps.append(step if kept == words else " ".join([verb, *kept, masking_for_patterns.VALUE]))
    return ": ".join([*masked_steps, root_message])


def _is_proper_name(word: str) -> bool:
    """True for `Ann` and `O'Neill`, but not for the last word of a quoted value, which is masked as a whole later."""
    return word.istitle() and word[0].isalpha() and word[-1].isalpha()


def _cause_detail(line: str) -> str:
    return kind_details.detail("Cause", masking_for_patterns.spelled(_error_pattern(_form_of(line)))) if line else ""


def _without_separators(cause: RootCause | None) -> RootCause | None:
    """Replace the characters that would divide a key. A sender may put any character into a type or a frame."""
    if not (cause and _SEPARATOR.search(cause.type + cause.frame)):
        return cause
    return cause._replace(type=_SEPARATOR.sub(" ", cause.type), frame=_SEPARATOR.sub(" ", cause.frame))


def _with_copy(features: ErrorFeatures, cause: RootCause | None) -> ErrorFeatures:
    """Note how to recognise an event's logged copy, if that has another kind. This becomes the quote."""
    if not (cause and cause.frame) or (cause.language == "go" and cause.type != PANIC):
        return features._replace(is_quoted=True)
    file, separator, _ = cause.frame.partition(".rs:")
    if separator:  # Rust prints only the file of a panic, unless RUST_BACKTRACE is set.
        return features._replace(copy=_features_of_cause("", {}, cause._replace(frame=f"{file}.rs", fingerprint="")))
    if cause.fingerprint:
        copy = _features_with_details("", {}, cause._replace(fingerprint=""))
        return features._replace(cause=copy.cause, copy=copy)
    # A copy may have a shorter or longer trace, and so other details. Node.js also prints the property `code`, which
    # its SDK does not send.
    may_differ = features.details or cause.language == "node" or cause.surroundings.has_library_failed
    return features._replace(copy=features) if may_differ else features


def _refined(features: ErrorFeatures, fields: Mapping[str, FieldValue], cause: RootCause | None) -> ErrorFeatures:
    """Add what tells errors apart where no stack frame does: a job's name, a logger's template, or a message."""
    # An event is never a check-in, and scans do not read these fields of an event.
    is_failed_check_in = fields.get(sentry_fields.CHECK_IN_STATUS) == "error" and not sentry_events.is_event(fields)
    if is_failed_check_in and (job := as_text(fields.get(sentry_fields.MONITOR, ""))):
        name = " ".join(job.split()).replace(ANY, "*")
        return ErrorFeatures(f"cron job {name} failed"[:SIGNATURE_CHARACTERS], counts_text=False)
    if features == ErrorFeatures() and (template := as_text(fields.get(sentry_fields.TEMPLATE, ""))):
        return ErrorFeatures(cause=sender_templates.with_values(template), is_template=True)

    # A signature that is only a type, perhaps with a phrase such as "not found", would fit many bugs.
    is_grouped_by_exception = not features.counts_text and not sentry_events.custom_fingerprint(fields)
    if cause and is_grouped_by_exception and cause.needs_message:
        code = f" ({cause.code})" if cause.code else ""
        return ErrorFeatures(f"{cause.type}{FORM_PLACE}{code}", cause.message, counts_text=False)
    return features


def _features_of_cause(text: str, fields: Mapping[str, FieldValue], cause: RootCause | None) -> ErrorFeatures:
    code = f" ({cause.code})" if cause and cause.code else ""  # such as " (EPIPE)"
    if fingerprint := sentry_events.custom_fingerprint(fields):
        default_kind = cause.default_kind + code if cause else ""
        return exception_dimensions.fingerprint_features(fingerprint, default_kind)
    if not (cause and cause.type):
        return exception_dimensions.untyped_features(text, fields, cause)

    # Two exceptions say nothing about the problem: the one that pino-http adds to each 5xx response, and a generic
    # wrapper of Go without a stack frame. Empty features leave the grouping to the rest of the record.
    if _MADE_UP_ERROR.fullmatch(cause.message) or (not cause.frame and _WRAPPER_TYPE.search(cause.type)):
        return ErrorFeatures()
    return ErrorFeatures(
        exception_dimensions.signature_of(cause, code)[:SIGNATURE_CHARACTERS],
        counts_text=False,
        has_trace=bool(cause.frame),
    )


def title_of_exception(line: str, key: str, frame: str = "", example: str = "") -> str:
    """Complete the printed line of an exception with the code and the details in its key that it does not show.

    The program's own words come first, as they were logged, and take their capitals from the text `example`.
    """
    base, details = kind_details.parsed(shown(key, example))
    code = _CODE.search(base)
    title = line + code[0] if code and code[1] not in line else line
    if (words := details.pop("Logged as", ANY)) != ANY:
        title = f"{words}: {title}"
    if frame:
        title += f" at {frame}"
    unseen = (label for label, value in details.items() if label != "Context" and value not in line)
    return title + "".join(f"; {label}: {details[label]}" for label in unseen)


def error_fields(names: Iterable[str]) -> list[str]:
    """The fields that may have the text of an error: ERROR_FIELDS first, then nested ones like `attr.error`."""
    present = set(filter(_ERROR_FIELD.search, names)) - {sentry_fields.EXCEPTION}  # That one holds frames as JSON.
    usual = [name for name in root_cause_exception.ERROR_FIELDS if name in present]
    return usual + sorted(present.difference(usual))


def combined(features: ErrorFeatures, request: Request | None, form: str, error_form: str, cause_form: str = "") -> str:
    """Build the key of a record's kind from its error and its HTTP request, with any quote.

    The three *forms*, which are texts with their varying values masked, are those of the record's text, of its error
    field, and of `features.cause`.
    """
    key = _bare_key(features, request, form, error_form, cause_form)
    quote = spelled(_bare_key(features.copy, None, form, error_form, cause_form)) if features.copy else ""
    if features.is_quoted:
        message_form = cause_form if FORM_PLACE in features.signature else error_form or form
        quote = as_quoted(message_form)
        # A shorter text, such as "not found", also ends the lines of other errors.
        quote = quote + _details_after_form(features.details) if quote.count(" ") + 1 >= QUOTE_WORDS else ""
    words = ""
    if features.words and not _is_visitors_text(features, request, form):
        words = _words_in_key(features.words, request, form, cause_form)
    if not (quote or words):
        return key
    # A table would cut a longer key.
    keys = f"{key}{AROUND_QUOTE}{quote}{AROUND_QUOTE}{words}", own_words.appended(key, words)
    return next((longer for longer in keys if len(longer) <= COMPUTED_CHARACTERS), key)


def _words_in_key(words: OwnWords, request: Request | None, form: str, message_form: str) -> str:
    """Return the end of the key of an exception without a stack trace, or "" if nothing precedes its name."""
    before = words.form
    # A text says nothing if it only repeats the fields: the exception's message, the request, or all of them as JSON.
    if words.follow_text and not form.startswith("{") and not (request and _text_adds_nothing(request, form)):
        before = ": ".join(filter(None, [own_words.shortened(form.removesuffix(message_form)), before]))
    pattern = own_words.shortened(_error_pattern(own_words.shortened(before)))
    return (pattern or masking_for_patterns.VALUE) + words.host if pattern or words.host else ""


def _is_visitors_text(features: ErrorFeatures, request: Request | None, form: str) -> bool:
    """In an access log line, an exception without a trace is only a word in a visitor's URL."""
    return request is not None and not features.has_trace and http_requests.is_access_line(form)


def _details_after_form(details: str) -> str:
    """Return the details that a quote needs. It already has the message, so it omits the detail that repeats that."""
    return details.rpartition(FORM_PLACE)[2]


def _bare_key(features: ErrorFeatures, request: Request | None, form: str, error_form: str, cause_form: str) -> str:
    """Build a key without its quote.

    If `features.counts_text` is False, as for an exception with a type, the features alone identify the kind. Next
    comes the request, as "GET /cart 500", if the text says nothing more. Otherwise the key is the pattern of the text.
    """
    if features.is_template:
        form = cause_form if sender_templates.stands_for(cause_form, form) else form
    elif features.counts_text:
        error_form = error_form or cause_form

    if not features.counts_text and not _is_visitors_text(features, request, form):
        return _key_of_exception(features, cause_form)
    if request and _text_adds_nothing(request, form):
        if not http_requests.names_cause(error_form):
            return exact(request.kind)
        # The error field names a cause. Use that alone, because with the whole line each browser would be a kind.
        if http_requests.is_access_line(form) or form.startswith("{"):
            form = error_form
    pattern = _pattern(form, error_form)
    if pattern and features.counts_text:
        pattern += features.details.replace(remote_hosts.NUMBERED, masking_for_patterns.VALUE)
    signature = features.signature.replace(FORM_PLACE, "")
    return f"{pattern}{BEFORE_SIGNATURE}{signature}" if pattern and signature else pattern


def _key_of_exception(features: ErrorFeatures, cause_form: str) -> str:
    """Build the key of a record whose text does not count. It has a form if its signature has a place for one."""
    signature = kind_details.escaped(features.signature)
    if FORM_PLACE in signature:
        return (_error_pattern(cause_form) or NO_MESSAGE) + exact(signature + features.details)
    # The flag of a doubtful name must stay at the very end of a key, behind the details.
    certain = signature.removesuffix(AFTER_DOUBTFUL_NAME)
    if FORM_PLACE in features.details:
        form = _error_pattern(cause_form)[:DETAIL_FORM_CHARACTERS].rstrip() or NO_MESSAGE
        return form + exact(certain.replace(BEFORE_NAMES, "") + features.details)
    return exact(certain + features.details + signature.removeprefix(certain))


def exact(kind: str) -> str:
    """The key for the kind of an exception or a request, or for a template of requests."""
    return BEFORE_SIGNATURE + kind


def listed(key: str) -> str:
    """Reduce a key to its `@record(kind)`, by dropping the quote and the details for rules."""
    if AROUND_QUOTE in key:
        whole, words = own_words.split(key)
        return own_words.appended(listed(whole), words)
    form, _, signature = key.partition(BEFORE_SIGNATURE)
    if FORM_PLACE in signature:
        return key
    if form or not signature:
        return form
    return exact(signature.removesuffix(AFTER_DOUBTFUL_NAME).replace(BEFORE_NAMES, ""))


def keys_listed_as(key: str) -> list[str]:
    """Undo `listed` for an exception: return the keys with which a rule may know it, in which its names are marked."""
    whole, words = own_words.split(key)
    base, details = kind_details.split(whole)
    place, separator, names = base.partition(": ")
    if not (separator and key.startswith(BEFORE_SIGNATURE)):
        return [key]
    with_names = f"{place}{separator}{BEFORE_NAMES}{names}{details}"
    return [own_words.appended(spelling, words) for spelling in (whole, with_names, with_names + AFTER_DOUBTFUL_NAME)]


def spelled(key: str) -> str:
    """The value of `@record(kind)` for a key, or for a template of keys."""
    if AROUND_QUOTE in key:
        whole, words = own_words.split(key)
        return spelled(whole) + (words and kind_details.BEFORE_WORDS + masking_for_patterns.spelled(words))
    form, _, kind = listed(key).partition(BEFORE_SIGNATURE)
    return _joined(kind, masking_for_patterns.spelled(form))


def quote_in(key: str) -> str:
    """The quote in an event's key, or ""."""
    return key.partition(AROUND_QUOTE)[2].rpartition(AROUND_QUOTE)[0]


def as_quoted(key: str) -> str:
    """Spell a listed key for a comparison with quotes.

    More is masked in a text that reports an error. A logger's prefix such as `ERROR` may be the only sign of that, and
    an event lacks it. So both are masked as errors here. A quote does not have the program's own words.
    """
    if BEFORE_SIGNATURE in key:
        return spelled(own_words.split(key)[0])
    form, details = kind_details.split(key)
    return spelled(_error_pattern(form) + details)


def without_code(kind: str) -> str:
    """Remove the error code, such as " (EPIPE)", from the end of a kind."""
    return _CODE.sub("", kind)


def shown(key: str, example: str = "") -> str:
    """A key for people; see `masking_for_patterns.shown`."""
    whole, words = own_words.split(key)
    if words:
        form, host = kind_details.split(words)
        return shown(whole, example) + kind_details.BEFORE_WORDS + masking_for_patterns.shown(form, example) + host
    form, _, kind = listed(key).partition(BEFORE_SIGNATURE)
    return _joined(kind, masking_for_patterns.shown(form, example) if form else "")


def request_of(key: str) -> Request | None:
    return Request.parse(listed(key).removeprefix(BEFORE_SIGNATURE)) if key.startswith(BEFORE_SIGNATURE) else None


def category_of(key: str) -> Category:
    if BEFORE_SIGNATURE not in listed(key):
        return "pattern"
    return "request" if request_of(key) else "exception"


def _joined(signature: str, pattern: str) -> str:
    """Join the two halves of a kind, of which either may be empty.

    A dash joins them, because a colon precedes the names in a kind, as in `KeyError: total`.
    """
    if not (signature and pattern):
        return signature or pattern
    is_in_detail = FORM_PLACE in kind_details.split(signature)[1]
    return signature.replace(FORM_PLACE, pattern if is_in_detail else f" - {pattern}", 1)


def _error_pattern(form: str) -> str:
    return _pattern(form, "", is_error=True)


def _form_of(text: str) -> str:
    return masking_for_patterns.form_of(text) if text else ""


def _form_of_words(text: str) -> str:
    """Like `_form_of`, but quick for the many texts that differ only in their times and numbers."""
    return _cached_form(_DIGITS.sub(masking_for_patterns.VALUE, text))


_cached_form = functools.lru_cache(CACHED_FORMS // 4)(_form_of)  # A text has up to 2,000 characters.


def _text_adds_nothing(request: Request, form: str) -> bool:
    """True if the form of a text says no more than the fields of its request."""
    if request.path == ABSENT:  # Many other records have a field such as `status` or `code`.
        return http_requests.is_access_line(form)
    return not http_requests.says_more(form)


@functools.lru_cache(CACHED_FORMS)
def _pattern(form: str, error_form: str, *, is_error: bool = False) -> str:
    """Combine the forms (texts with masked values) of a message and of its error field into the pattern of its kind.

    If the message reports an error, users' names and quoted values are masked too, so that "user ann not found" and
    "user bob not found" are one kind.
    """
    full_form = masking_for_patterns.with_error(form, error_form)

    # It is an error if the error field added something, or the text has "err" or a phrase such as "not found".
    is_error = is_error or full_form != form or "err" in full_form or bool(stable_message_parts.gist_of(full_form))

    # Quotes stay if they hold identifiers, such as a column's name, and in JSON, where everything is quoted.
    masks_quotes = is_error and not stable_message_parts.names_in(full_form) and not full_form.startswith("{")
    if is_error:
        full_form = _SUBJECT.sub(_without_name, full_form)
    return exception_dimensions.without_values(full_form, masks_quotes=masks_quotes)[
        : masking_for_patterns.FORM_CHARACTERS
    ]


def _without_name(subject: re.Match[str]) -> str:
    return (
        subject[0]
        if _SYSTEM_PART.search(subject[0])
        else f"{subject[0].rpartition(' ')[0]} {masking_for_patterns.VALUE}"
    )
