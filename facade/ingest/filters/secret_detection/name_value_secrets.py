"""Finds secrets that follow their name in a text, as in `password=x`, `--api-key x` and `Cookie: sid=x`.

This is part of the built-in masks. It recognises the same syntaxes as the user's own masks (`find_secrets_by_name`),
but matches any name. `secret_names` then decides whether the name implies a secret, and `secret_values` whether the
value looks like one. Each result is an `Edit`: the range to mask, and the position (`origin`) at which its name begins.

An unquoted value is one word. After a colon, that word may instead start a sentence, as in `cannot reset password: user
not found`, and in a stack trace it may be source code. Neither is masked.

Where no sign assigns the value, as in `secret "db" not found` or `--password x`, it is only *guessed* from the word
before it. A guess needs more evidence from the value itself, and its copies elsewhere in the record are not masked.
"""

import re
import string
from collections.abc import Iterator

from common.text.lazy_regex import lazy_regex
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.filters import find_secrets_by_name, harmless_secret_like_names
from facade.ingest.filters.secret_detection.secret_names import NAME_CHARACTERS, PASSWORD_KINDS, SecretKind, kind_of
from facade.ingest.filters.secret_detection.secret_values import (
    EXAMINED_CHARACTERS,
    Span,
    looks_generated,
    looks_random,
    secret_spans,
)
from facade.ingest.filters.secret_search import Edit

NAMES_PER_CHECKPOINT = 32
WORDS_CHARACTERS = 32  # How far before a name to look for the two words that precede it.
BEFORE_CHARACTERS = 160  # This much of the line before a name is examined.
TOKEN_CHARACTERS = 16  # The name of a user or a resource is usually shorter than this, and a token is not.

_ANY_NAME = r"[\w-]{1,64}+"
_NAME_IN_TEXT = lazy_regex(find_secrets_by_name.name_in_text(_ANY_NAME), re.IGNORECASE)
_NAME_IN_LIST = lazy_regex(find_secrets_by_name.quoted_name_regex(r"[\w.-]{1,64}+"), re.IGNORECASE)
_SINGLE_DASH_OPTION = lazy_regex(r"(?<!\S)-(?P<name>[A-Za-z][\w.-]{3,63}+) ++(?!-)")  # `keytool -storepass x`
_DOTTED_NAME = lazy_regex(r"[\w.-]++")
_WORD_BEFORE_KEY = lazy_regex(r"(?i)\b(?:api|secret|access|private|license|master|encryption) \Z")  # `API key: x`
_LAST_STRING = lazy_regex(r"""(?P<name>[\w.-]++)["'],?\s*+(?:["']?value\W++)?\Z""", re.IGNORECASE)

# The ends of unquoted values.
_SCHEME = r"(?:(?i:bearer|basic|token)[ +]++)?"
_NEXT_PARAMETER = r"(?:&amp;|[&,;])[\w.%\[\]-]{1,64}=|;[A-Z][a-z]++ [A-Z][a-z]++="
_WORD = lazy_regex(rf"""{_SCHEME}(?>(?:(?!{_NEXT_PARAMETER}|\\[nrt"']|</)[^\s"'`])*)""")
_CLOSING_QUOTE = lazy_regex(r"""["'][,;)]*+\s""")
_TRAILING_PUNCTUATION = ",;)]}>\\"
_HEADER_WITH_PARAMETERS = lazy_regex(
    r"""(?i:digest|oauth|aws4-[\w-]++|signature|token(?= \w++=["']\w)) """
    r"""(?>(?:\w++=(?:"[^"]*+"|'(?!\s)[^']*+'|[^\s,"']*+),? ?)+)"""
)
_CREDENTIALS = lazy_regex(r"""(?:[A-Za-z-]{3,12}+[ +](?![\w-]++=\w)(?:["'](?=\w))?)?[^\s,;&"'`\\)\[\]}]*+""")
_COOKIES = lazy_regex(
    r"""(?>(?:
        [^\s;"'\\\]}]++ | ;[ ]?
        | (?<==)(?:""|'')                                         # an empty value
        | (?<==)(?P<quote>["'])(?=[^\s,;)\]}])(?:[^;"'\r\n]++(?P=quote))?  # a quoted one, which may be cut off
        | (?<=[a-z],)[ ]\d\d[ -]\w{3}[ -]\d++[ ][\d:]++[ ]GMT      # the date of Expires
    )*)""",
    re.VERBOSE,
)
# An object as Python, Node or Ruby print it, such as `{ sid: 'x' }`. JSON is searched elsewhere.
_OBJECT_START = lazy_regex(r'\{(?!\s*+"[^"]*+":)')
_SCALAR_MEMBER = lazy_regex(
    r"""\s*+ (?:b?["'])? (?P<name>[\w.-]{1,128}+) ["']? [ ]?(?::|=>)[ ]?
    (?: b?(?P<quote>["'])(?P<value>(?>(?:(?!(?P=quote))[^\\]|\\.)*))(?P=quote)? | [\w.-]++ ) ,?""",
    re.VERBOSE,
)
_LIST_START = lazy_regex(r"""\[(?=b?["'])|\[(?=[^\n\[\]]++\])|\{(?=[^\s{}:="']++\};)""")

# An escape, a remark such as `(sensitive value)`, an object, a list or a placeholder. In `password=[a1 user=b`, the
# bracket is only a part of the password.
_STRUCTURE = lazy_regex(
    r"""\\|\([a-z]++ [a-z ]{1,40}+\)|[{\[<](?![A-Za-z\d!#$%&*+?@^_~-]{4,}+(?:\Z|\s++(?![^\n\]}>]{0,64}+[\]}>])))"""
)
_SOURCE_CODE = lazy_regex(
    r"""[A-Za-z_$][A-Za-z_.>:$-]{2,}+[(\[](?!.*[)\]]\w)(?:[A-Za-z_$)"']|\Z)  # a call or an index
    | (?:self|this|cls|settings|config|conf|request|req|os|process|env|args|options|form|data|user)
        \.[A-Za-z_.]++[,;)]*+\Z                               # an attribute of a commonly used object
    """,
    re.VERBOSE,
)
_IDENTIFIER = lazy_regex(r"[A-Za-z_][A-Za-z_.]*+\Z")
_INDENTED_LINE = lazy_regex(r"(?:\A|\n)(?: {4}|\t|\s*+>? *+\d++ ?[|:])[^\n]*\Z")
_NOT_ONLY_LETTERS = lazy_regex(r"[^A-Za-z._'-]")
_REST_OF_MESSAGE = lazy_regex(
    r"""[a-z_]++=[^=] | HTTP/ | E[A-Z_]++\Z         # a pair, a protocol, or a code such as ENOENT
    | [^@]++@[\w-]++\.\w | \d++\.[\d.:]++\Z | [\d.]++m?s\Z  # an address or a duration
    | .*:\Z | [(\[]                                 # the next part of a chain of errors; a remark
    | (?:amd64|arm64|i386|ppc64el|riscv64|s390x)\Z  # Debian's package `passwd:amd64`
    """,
    re.VERBOSE,
)
_ACTION_ON_SECRET = lazy_regex(
    r"(?i)\b(?:reset|resetting|change|changing|forgot|update|updating|verify|check|read|reading|get|fetch|load|parse"
    r"|refresh|validate|decode|hash|revoke|revoked|delete|deleted|deleting|create|created|sync|syncing|fetching"
    r"|loading) (?:the |a |an |user )?\Z"
)
_WORD_OF_SENTENCE = lazy_regex(r"(?<![:=,] )(?<!\S)(?!(?:with|and|using|default|admin|root|new) )[A-Za-z][a-z]++ \Z")
_END_OF_VALUE = lazy_regex(r"""[ \t]*+(?:\Z|[\r\n,;)\]}]|["'](?!\w)|\\n)| [\w-]++[:=]""")
# The text before a name that ends a path, an image, a shell variable, a test, or a logger in Python's default format.
_START_OF_LONGER_NAME = lazy_regex(r"(?:[/$]|Tests?\.|\b(?:DEBUG|INFO|WARNING|ERROR|CRITICAL):\w++\.)[\w.-]*+\Z")
_QUOTE_OR_END_OF_LINE = lazy_regex(r"""["'\r\n]|\\[n"]|\Z""")
_NAME_OF_RESOURCE = lazy_regex(r"[\w./-]++")
# These continue a sentence about an option, as in Docker's "Using --password via the CLI is insecure".
_WORDS_AFTER_MENTIONED_OPTION = frozenset(
    {"and", "or", "is", "was", "must", "cannot", "requires", "for", "in", "instead", "to", "via", "with"}
    | {"argument", "flag", "option", "parameter"}
)
_USER = lazy_regex(r"(?i)(?<![a-z])user(?:name)?\b")
_IN_LIST_OF_PAIRS = lazy_regex(r"(?:\[|\],)\s*+\Z")


def secrets_in(text: str) -> Iterator[tuple[str, Edit]]:
    """Yield (name, edit) for each secret in the text that follows its name. An edit is the range to mask.

    It finds `password=x` and similar syntaxes, options such as `-storepass x`, and pairs such as `("password", "x")`.
    """
    yield from _secrets_after_names(_NAME_IN_TEXT, text)
    # These two searches are slow, and most texts lack the characters that they need.
    if "-" in text:
        yield from _secrets_after_names(_SINGLE_DASH_OPTION, text)
    if "'" in text or '"' in text:
        yield from _secrets_after_quoted_names(text)


def _secrets_after_quoted_names(text: str) -> Iterator[tuple[str, Edit]]:
    """Yield (name, edit) for each secret whose name is a string itself, as in `("password", "x")`."""
    for name_match in _NAME_IN_LIST.finditer(text):
        # The match ends just before the value, so the name is the last string in it.
        last_string = _LAST_STRING.search(name_match[0])
        if not last_string:
            continue
        name = last_string["name"]
        secret_kind = kind_of(name)
        if not secret_kind:
            continue
        quoted = find_secrets_by_name.QUOTED.match(text, name_match.end())
        if quoted and not _is_list_of_words(name_match, quoted["value"]):
            for edit in _edits_for_value(secret_kind, text, quoted.span("value"), name_match.start()):
                yield name, edit


def _is_list_of_words(name: re.Match[str], value: str) -> bool:
    """True for a list such as `methods=["password", "otp"]`, unlike an option or a pair in a list of pairs."""
    if not (name[0].startswith("[") and "--" not in name[0] and value.isalpha()):
        return False
    return not _IN_LIST_OF_PAIRS.search(name.string, max(name.start() - WORDS_CHARACTERS, 0), name.start())


def name_before(text: str, position: int) -> str:
    """The name whose value begins at a position, such as `order` in `order=4711`; "" if there is none."""
    before = text[max(position - NAME_CHARACTERS, 0) : position]
    name = before.rstrip("\\\"' :=>#")
    has_separator = name != before  # such as the `=` between a name and its value
    return _trailing_dotted_name(name) if has_separator else ""


def _trailing_dotted_name(text: str) -> str:
    """Return the letters, digits, dots and dashes with which a text ends, such as `db.user` for `set db.user`."""
    # A regular expression cannot match backwards from the end, so the text is reversed.
    reversed_name = _DOTTED_NAME.match(text[::-1])
    return reversed_name[0][::-1] if reversed_name else ""


def _secrets_after_names(name_regex: re.Pattern[str], text: str) -> Iterator[tuple[str, Edit]]:
    """Yield (name, edit) for each secret that follows a name matched by `name_regex`, as in `password=x`."""
    position = 0
    names_seen = 0
    while match := name_regex.search(text, position):
        position = match.end()
        names_seen += 1
        if names_seen % NAMES_PER_CHECKPOINT == 0:
            checkpoint()

        name = _whole_name(match)
        if opening := _OBJECT_START.match(text, position):
            yield from _secrets_in_object(name, match.start(), text, opening.end())
        secret_kind = kind_of(name)
        if not secret_kind:
            continue

        # Mask the secret parts of its value. An opening quote or `<` counts as part of the name.
        value_start, value_end = _value_after(match, secret_kind)
        name_start = match.start()
        if text.endswith(('"', "'", "<"), 0, name_start):
            name_start -= 1
        candidates = _edits_for_value(secret_kind, text, (value_start, value_end), name_start)
        edits = [edit for candidate in candidates if (edit := _confirmed(candidate, match, secret_kind))]
        for edit in edits:
            yield name, edit

        # The search normally goes on inside the value, because a harmless one may contain another name. Skip the value
        # if it was masked, or if it is so long that rescanning it would take quadratic time.
        if edits or value_end - value_start > EXAMINED_CHARACTERS:
            position = max(position, value_end)


def _confirmed(edit: Edit, name: re.Match[str], kind: SecretKind) -> Edit | None:
    """Return the edit if the syntax ties its value to the name firmly enough to mask it, or else None.

    `name` is the match of the name with its sign. If only a space follows the name, the value is a guess.
    """
    syntax = name.groupdict()
    sign = syntax.get("sign") or ""
    if not (sign or syntax.get("dump") or syntax.get("element") or syntax.get("form_part")):
        return _confirmed_guess(edit, name, kind)
    if sign.strip() != ":" or syntax["quote"]:
        return edit

    text = name.string
    value = text[edit.start : edit.end]
    # This colon only separates the parts of something longer, as in `/etc/passwd:root` and `INFO:app.token:ok`.
    in_longer_name = sign == ":" and _START_OF_LONGER_NAME.search(
        text, max(name.start() - NAME_CHARACTERS, 0), name.start()
    )
    # In `auth: 7c1d9e2f signed in`, `auth` is the logger, and the first word of its message is a request id. Such an id
    # is often hexadecimal, and so looks generated. In a list of settings, the value is quoted or ends the line.
    is_auth = name[0].lower().partition(":")[0] == "auth"
    if is_auth and (in_longer_name or not _QUOTE_OR_END_OF_LINE.match(text, edit.end)):
        return edit if looks_generated(value) and value != value.lower() else None
    return edit if not in_longer_name or looks_generated(value) else None


def _confirmed_guess(edit: Edit, name: re.Match[str], kind: SecretKind) -> Edit | None:
    """Judge a value that follows its name after only a space, as in `--password x` and `secret "x"`.

    Return None if it is kept. Otherwise return the edit, marked as a guess unless the value looks generated.
    """
    value = name.string[edit.start : edit.end]
    if looks_generated(value):
        return edit

    if name[0].startswith("-"):
        # A switch such as `--no-password` takes no value, and nor does an option that a sentence only mentions.
        is_harmless = kind is SecretKind.ABOUT_PASSWORD or value in _WORDS_AFTER_MENTIONED_OPTION
    else:
        # A sentence calls a secret, a key or a cookie by its name, whereas it quotes a password or a token itself.
        has_name = kind in (SecretKind.TOKEN, SecretKind.COOKIES) and "token" not in name[0].lower()
        is_harmless = has_name and bool(_NAME_OF_RESOURCE.fullmatch(value))
    return None if is_harmless else edit._replace(is_guess=True)


def _secrets_in_object(parent: str, origin: int, text: str, position: int) -> Iterator[tuple[str, Edit]]:
    """Yield (name, edit) for each member that is secret only because of its object's name, as in `cookies={'a': 'x'}`.

    That name is at `origin`, and `position` is just after the opening brace. The search ends at the first member that
    is an object or a list.
    """
    while member := _SCALAR_MEMBER.match(text, position):
        position = member.end()
        checkpoint()
        name = f"{parent}.{member['name']}"
        if member["value"] and (kind := kind_of(name)):
            for edit in _edits_for_value(kind, text, member.span("value"), origin):
                yield name, edit


def _edits_for_value(kind: SecretKind, text: str, value_span: Span, name_start: int) -> Iterator[Edit]:
    """Yield an edit for each secret part of the value at `value_span` in the text."""
    start, end = value_span
    for secret_start, secret_end in secret_spans(kind, text[start:end]):
        yield Edit(start + secret_start, start + secret_end, name_start)


def _whole_name(match: re.Match[str]) -> str:
    """Return the full name for a match of its last word, or "" if the match does not begin with a name.

    For the match `password=` in `db.password=x`, that is `db.password`. For `key: ` in `API key: x`, it is `API key`.
    """
    last_word = _DOTTED_NAME.match(match[0])
    if not last_word:
        return ""
    before = match.string[max(match.start() - NAME_CHARACTERS, 0) : match.start()]
    # `key` alone says little, so the word before it is included even across a space.
    if last_word[0].lower() == "key":
        qualifier = _WORD_BEFORE_KEY.search(before)
        if qualifier:
            return qualifier[0] + last_word[0]
    return _trailing_dotted_name(before) + last_word[0]


def _value_after(name: re.Match[str], kind: SecretKind) -> Span:
    """Return the start and end of the value after a matched name, whichever syntax the name was matched in.

    The range is empty if there is no value, or if source code, prose or a nested structure follows instead.
    """
    text = name.string
    start = name.end()

    # The named group that took part in the match tells the syntax, and `sign` is the `=` or `:` after the name.
    syntax = name.groupdict()

    # PHP's `var_dump`, XML elements and the parts of a form each have their own way to end a value.
    if syntax.get("dump"):
        return find_secrets_by_name.var_dump_value_span(text, start)
    if syntax.get("element") or syntax.get("form_part"):
        start, end = find_secrets_by_name.value_after(name, text)
        lacks_closing_tag = syntax["element"] and not text.startswith("</", end)  # `<token>` alone need not be XML.
        return (start, start) if lacks_closing_tag else (start, end)

    sign = syntax.get("sign") or ""
    is_comparison = sign.strip() in ("==", "===", "!=", "!==")  # `password == x` assigns no value.
    ends_prompt = sign and not syntax["quote"] and _CLOSING_QUOTE.match(text, start)  # `read -p "Password: " reply`
    if is_comparison or ends_prompt or (sign and find_secrets_by_name.has_no_value(name, text)):
        return start, start

    # Skip a wrapper such as `Some(` in `Some("x")`, or the bracket of a list, as in Go's `Authorization:[Bearer x]`.
    start = find_secrets_by_name.end_of(find_secrets_by_name.LEAD_IN, text, start)
    start = find_secrets_by_name.end_of(_LIST_START, text, start)
    if quoted := find_secrets_by_name.QUOTED.match(text, start):
        return quoted.span("value")
    if _STRUCTURE.match(text, start):  # An object, a list or an escape is searched separately.
        return start, start
    return _unquoted_secret_span(name, kind, start)


def _unquoted_secret_span(name_match: re.Match[str], kind: SecretKind, start: int) -> Span:
    """Return the range of the unquoted value at `start`, or an empty range if it should not be masked.

    Cookies and Authorization headers have their own syntax. Any other value is one word without trailing punctuation,
    and is skipped if it looks harmless, like source code, or like the start of a sentence.
    """
    text = name_match.string
    if kind is SecretKind.COOKIES:
        return start, find_secrets_by_name.end_of(_COOKIES, text, start)
    if kind is SecretKind.AUTHORIZATION:
        # Take the longer of the two forms, `Digest a="b", c=d` and `Bearer x`.
        end_of_parameters = find_secrets_by_name.end_of(_HEADER_WITH_PARAMETERS, text, start)
        end_of_credentials = find_secrets_by_name.end_of(_CREDENTIALS, text, start)
        return start, max(end_of_parameters, end_of_credentials)

    # Take one word. A very long one is masked without further tests. Only a password keeps a final full stop.
    word = text[start : find_secrets_by_name.end_of(_WORD, text, start)]
    if len(word) > EXAMINED_CHARACTERS:
        return start, start + len(word.rstrip(_TRAILING_PUNCTUATION))
    value = word.rstrip(_TRAILING_PUNCTUATION)
    if kind not in PASSWORD_KINDS:
        value = value.rstrip(".")
    if not any(secret_spans(kind, value)):  # This is much faster than the tests below.
        return start, start

    # The word looks like a secret, but the text around it may show that it is not one.
    end = start + len(value)
    before = text[max(name_match.start() - BEFORE_CHARACTERS, 0) : name_match.start()]
    if _is_source_code(name_match, word, before) or _is_prose(name_match, value, end, before):
        return start, start
    return start, end


def _is_source_code(name_match: re.Match[str], word: str, before: str) -> bool:
    """True for a value such as `self.password`, or a variable in a source line of a stack trace.

    `word` is the value with any trailing punctuation, and `before` is the text before the matched `name_match`.
    """
    if _SOURCE_CODE.match(word):
        return True

    # A plain name counts as a variable only where it is assigned or passed, in an indented or numbered line.
    separator = name_match.groupdict().get("sign") or ""  # The match for `-storepass x` has no such group.
    is_passed_or_assigned = word.endswith((",", ")", ";")) or separator == " = "
    is_variable = bool(_IDENTIFIER.match(word.rstrip(_TRAILING_PUNCTUATION)))
    return is_variable and is_passed_or_assigned and bool(_INDENTED_LINE.search(before))


def _is_prose(name: re.Match[str], value: str, end: int, before: str) -> bool:
    """Check whether the word after a name such as `password:` is part of a log message, and so is not a secret.

    It is in `cannot read password: no such file`, but not in `password: hunter2`. `name` is the match of the name with
    its colon, `value` is the word, `end` is the word's end in the text, and `before` is the text before the name.
    """
    # Only a colon is ambiguous. Nobody writes a sentence after `password=`.
    sign = name.groupdict().get("sign") or ""
    if sign.strip() != ":":
        return False

    # The word is typical of a message, or the name is only the end of a path, as in `POST /oauth/token: 502`.
    if _REST_OF_MESSAGE.match(value) or harmless_secret_like_names.ends_path(name):
        return True

    bare_name = name[0].partition(":")[0].lower().strip("\"'")
    # `pass: x` is usually a test's result, unless a user is named before it.
    if bare_name.rstrip(string.digits) == "pass":
        return not _USER.search(before)

    last_words_start = max(len(before) - WORDS_CHARACTERS, 0)
    if _ACTION_ON_SECRET.search(before, last_words_start):
        # After `reset password:`, the value names a user or a resource, unless it is as long as a token.
        return len(value) < TOKEN_CHARACTERS
    if _NOT_ONLY_LETTERS.search(value) or looks_random(value):
        return False
    # The value is an ordinary word. It is a secret only if no sentence leads up to the name or follows the word, as in
    # a list of settings. But `passwd: ...` is how the program passwd begins its messages.
    stands_alone = _END_OF_VALUE.match(name.string, end) and not _WORD_OF_SENTENCE.search(before, last_words_start)
    return not stands_alone or bare_name.startswith("passwd")
