"""Tells from the name of a field or a parameter which kind of secret its value may be.

    kind_of("spring.datasource.password")  # SecretKind.PASSWORD
    kind_of("csrfToken")                   # SecretKind.TOKEN
    kind_of("max_tokens")                  # None

The end of a name decides, so `password_file` and `token_type` do not imply a secret.
"""

# ruff: noqa: S105 (The constants list the names of secrets, not secrets.)

import enum
import re
from functools import lru_cache

from common.text.lazy_regex import lazy_regex

NAME_CHARACTERS = 96  # Only this much of the end of a name is examined.


class SecretKind(enum.Enum):
    """The kinds of names. They differ in how much a value must look like a secret before it is masked."""

    PASSWORD = enum.auto()  # The name leaves no doubt, so even an ordinary word is masked.
    PASS = enum.auto()  # Like PASSWORD, but a short number is kept: it counts the tests that have passed.
    PWD = enum.auto()  # Like PASSWORD, but a path is kept: it is the working directory.
    ABOUT_PASSWORD = enum.auto()  # A switch or a counter, as in `--no-password`. Plain words and numbers are kept.
    TOKEN = enum.auto()  # Programs also use the name for other things, so the value must look random.
    PIN = enum.auto()  # The value must be a few digits.
    AUTHORIZATION = enum.auto()  # The value is an Authorization header, whose scheme is kept.
    COOKIES = enum.auto()  # The value is a list of cookies, whose names are kept.
    COOKIE = enum.auto()  # The value is a single cookie, as in the field `cookies.sid`.


PASSWORD_KINDS = (SecretKind.PASSWORD, SecretKind.PASS, SecretKind.PWD)  # Under these, an ordinary word is masked.

# These expressions match names in snake_case. An underscore in them is optional, so `api_key` also matches `apikey`.
_PASSWORD = "pass_word|passwd|passwort|pass_phrase|pass_code|(?:store|key|require|ssh|bind|db)_pass|masterauth|bindpw"
_CERTAIN = (
    "(?:client|consumer|app|api|jwt|session|cookie|webhook|signing|shared|oauth|auth|hmac|totp|otp)_secret"
    "|(?:api|secret|secret_access)_key|secret_key_base|secret_string"
    "|(?:access|refresh|auth|api|bearer|private|session)_token"
)
_KINDS_OF_KEYS = (
    "access|private|priv|signing|encryption|master|license|auth|account|subscription|app|application|consumer"
    "|client|session|hmac|jwt|service|role|admin|webhook|deploy|write|shared|stripe|sendgrid|mailgun|openai"
    "|anthropic|datadog|aws|aes|fernet|unseal"
)
_TOKEN = (
    "token|secret|credentials?|jwt|x_(?:amz|goog)_signature|shared_access_signature|phpsessid|jsessionid|secret_id"
    f"|(?:{_KINDS_OF_KEYS})_key"
)
# These are too short to be recognised at the end of a longer word, as in `bypass` and `oauth`.
_SHORT_PASSWORD = "pass|pwd|pw|psk"
_SHORT_TOKEN = "auth|sessionid|connect_sid|laravel_session"
_PIN = "cv[vc]|otp|totp|pin|(?:otp|pin|mfa|2fa)_code|(?:card_)?security_code"
# A name keeps its meaning with these endings. We add `_2` and `_extracted` to repeated names ourselves.
_SUFFIX = (
    r"(?:_?(?:\d+|extracted|confirm(?:ation)?|repeat|again|value|new|old|current|plain|raw|b64|base64|first|second))"
)


def _loose_separators(expression: str, separator: str = "_") -> str:
    """Replace each underscore in an expression by an optional separator, so that `api_key` becomes `api_?key`."""
    # The first step keeps an underscore that is already optional from getting a second `?`.
    return expression.replace("_?", "_").replace("_", f"{separator}?")


def _name_ending_in(long_names: str, short_names: str) -> re.Pattern[str]:
    """Build the expression for a name that ends in one of these alternatives, plus any suffixes such as `_2`.

    One of `long_names` may be the end of a longer word. One of `short_names` must not follow a letter, so that `pass`
    does not match `bypass`.
    """
    any_name = rf"{_loose_separators(long_names)}|(?<![a-z])(?:{_loose_separators(short_names)})"
    return lazy_regex(rf"(?:{any_name}){_SUFFIX}{{0,3}}\Z")


_KINDS = (
    (lazy_regex(rf"(?<![a-z])pwd{_SUFFIX}{{0,3}}\Z"), SecretKind.PWD),
    (_name_ending_in(f"{_PASSWORD}|{_CERTAIN}", _SHORT_PASSWORD), SecretKind.PASSWORD),
    (_name_ending_in(_TOKEN, _SHORT_TOKEN), SecretKind.TOKEN),
    (_name_ending_in("authorization", "authorisation"), SecretKind.AUTHORIZATION),
    (_name_ending_in("cookies?", "cookie_header"), SecretKind.COOKIES),
    (_name_ending_in("card_cv[vc]", _PIN), SecretKind.PIN),
)
# These tokens are cursors, ids or pieces of text, and `proxy_pass` and `first_pass` are not passwords.
_HARMLESS = lazy_regex(
    r"(?<![a-z])(?:"
    r"(?:page|paging|pagination|next|prev|previous|continuation|cursor|sync|resume|delta|scroll|cancel|cancellation"
    r"|idempotency|request|correlation|trace|lock|fencing|lease|sequence|start|end|first|last|stop|[eb]os|pad|unk"
    r"|unexpected|window|app_window|activity|task|client|per|from|to|base|quote|postman|max|min|total|hashed)_?token"
    r"|(?:proxy|fastcgi|uwsgi|grpc|first|second|last|single|multi|two|render|boarding|by|tests?|gc|spf|dkim)_pass"
    r"|old_?pwd|(?:tls|pull|existing|kube|k8s)_?secret|(?:gpio|led|input|output|data|clock)_pin"
    r")\Z"
)
_IN_COOKIES = lazy_regex(r"(?i)(?:\A|[._-])cookies?\.(?!(?:name|path|domain|expires|max_?age|same_?site)\Z).")
_ENVIRONMENT_VARIABLE = lazy_regex(r"(?<![\w-])[A-Z][A-Z\d_]*_(?:SECRET|TOKEN|SIGNING_KEY|ENCRYPTION_KEY)\Z")
# These two match the part of a name after its last dot, because `{"reset": {"password": "x"}}` does hold a password.
_PASS_ALONE = lazy_regex(rf"(?:(?:n|num|total|count)_?)?pass{_SUFFIX}{{0,3}}\Z")
# A word before `password` says what has happened to it, or what to do. A verb counts only as the first word, unlike the
# noun in `health-check-password`.
_STATES = "no|without|disabled|invalid|wrong|bad|incorrect|failed|expired|missing|empty|weak|ask(?:_[a-z]+)?|prompt"
VERBS = "use|has|is|show|hide|skip|allow|needs?|disable|change|reset|forgot|update|check|validate|generate"
_ABOUT_PASSWORD = lazy_regex(
    rf"(?:(?:.*_)?(?:{_STATES})|{VERBS}|require(?=_?password))_?"
    rf"(?:{_loose_separators(_PASSWORD)}|pass){_SUFFIX}{{0,3}}\Z"
)
_BETWEEN_WORDS = lazy_regex(r"[^A-Za-z\d]+|(?<=[a-z\d])(?=[A-Z])")

_ANY_SEPARATOR = "(?:[-_. +]|%20)"
_LONG_NAMES = _loose_separators(
    f"{_PASSWORD}|{_CERTAIN}|{_TOKEN}|authori[sz]ation|cookies?|cookie_header", _ANY_SEPARATOR
)
_SHORT_NAMES = _loose_separators(f"{_SHORT_PASSWORD}|{_SHORT_TOKEN}|{_PIN}", _ANY_SEPARATOR)
_WORD_START = r"(?:^|[^a-z]|\\[nt]|%[0-9a-f]{2}|\dm)"  # also after an escape or a colour code
_IN_CAMEL_CASE = "(?-i:[a-z](?:Pass|Pwd|PWD|Pw|Psk|Auth|Cv[vc]|CV[VC]|Otp|Pin))|cardcv[vc]"
_ANY_NAME = f"{_LONG_NAMES}|{_WORD_START}(?:{_SHORT_NAMES})|{_IN_CAMEL_CASE}"
_NAME_WITH_SUFFIXES = rf"(?:{_ANY_NAME}){_loose_separators(_SUFFIX, _ANY_SEPARATOR)}*"
# What follows a name that has a value: a sign, a quote, a bracket, an escape, or the attribute of an XML element.
_AFTER_NAME = r"""(?:[ \t]*(?:[=:>%\x1b"'`\]\[]|\\+["'nrtux]|-> |[EN]'|\)=)| [\w:-]+=["'])"""
_OPTION = rf"-[\w.-]*{_NAME_WITH_SUFFIXES}[ \t+]|-(?:pass|pwd?)[ \t]"
_SINGLE_COOKIE = r"""cookies?\.[\w.-]+(?:: ?\\*["']|\\*["'=])"""
# {"api": {"key": "x"}} has the field `api.key`.
_NESTED_KEY = rf"""(?:api|secret|{_KINDS_OF_KEYS})\\*["']? ?(?::|=>?) ?\{{[^{{}}\n]*\bkey\\*["']? ?(?::|=>)"""
CLUE = f"(?i:{_NAME_WITH_SUFFIXES}{_AFTER_NAME}|{_OPTION}|{_SINGLE_COOKIE}|{_NESTED_KEY})"


@lru_cache(maxsize=4_096)
def _kind_of(name: str) -> SecretKind | None:
    """Return the kind of secret that the end of a name implies, such as PASSWORD for `db.password`.

    Return None for an ordinary name, and for one that only resembles a secret's, such as `page_token`.
    """
    if _IN_COOKIES.search(name):  # a single cookie, such as `request.cookies.sid`
        return kind_of_cookie(name.rpartition(".")[2])

    snake_case_name = _in_snake_case(name)
    if _HARMLESS.search(snake_case_name) or name.endswith(".pw"):  # `example.pw` is a domain, not a password.
        return None
    if _ENVIRONMENT_VARIABLE.search(name):  # A name such as GITHUB_TOKEN is as certain as `password`.
        return SecretKind.PASSWORD
    last_part = _in_snake_case(name.rpartition(".")[2])
    if _PASS_ALONE.match(last_part):  # This is `pass` or `results.pass`, but not `SMTP_PASS`.
        return SecretKind.PASS
    if _ABOUT_PASSWORD.match(last_part):
        return SecretKind.ABOUT_PASSWORD
    return next((kind for expression, kind in _KINDS if expression.search(snake_case_name)), None)


def _in_snake_case(name: str) -> str:
    """Normalise a name: `apiKey` and `API-KEY` both become `api_key`."""
    return _BETWEEN_WORDS.sub("_", name).lower().strip("_")


def kind_of(name: str) -> SecretKind | None:
    """The kind of secret that a name implies, or None. The name may have dots, and be in any usual style."""
    return _kind_of(name[-NAME_CHARACTERS:])


def kind_of_cookie(name: str) -> SecretKind:
    """The kind of a single cookie. An ordinary word in it is a setting, unless its name says that it is a password."""
    return SecretKind.PASSWORD if kind_of(name) in PASSWORD_KINDS else SecretKind.COOKIE
