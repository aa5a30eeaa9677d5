"""Decides whether the value that follows a sensitive name is really a secret, and which parts of it to mask.

secret_spans(SecretKind.TOKEN, "512")                           # nothing
secret_spans(SecretKind.AUTHORIZATION, "Bearer k3Jd8sLq0")      # (7, 16), so the scheme stays
secret_spans(SecretKind.COOKIES, "theme=dark; sid=k3Jd8sLq0")   # (16, 25)
"""

import re
from collections.abc import Iterator

from common.text.lazy_regex import lazy_regex
from facade.ingest.filters.secret_detection.secret_names import SecretKind, kind_of_cookie

EXAMINED_CHARACTERS = 256  # The start of a longer value is enough to judge it.
SHORTEST_TOKEN = 8
LONGEST_WORD = 23  # More letters in a row, all in the same case, are not a word.
# A generated value changes between letters and digits, or to a capital, at about every second character. A name such as
# `Ec2InstanceMetadata` does so only between its words.
CHARACTERS_PER_CHANGE = 5
SHORTEST_NUMBER = 4  # A number with fewer digits is a count or a status, not a password.

Span = tuple[int, int]

# What programs print in place of a secret, or say about one.
_STATUS_WORDS = (
    "true|false|yes|no|on|off|null|none|nil|undefined|n/a|ok|empty|blank|set|unset|not set|present|absent|unknown"
    "|required|optional|missing|invalid|valid|wrong|incorrect|expired|enabled|disabled|provided|configured|changed"
    "|unchanged|updated|failed|failure|success|error|timeout|denied|mismatch|forbidden|unauthorized|eof|auto|default"
    "|passed|skipped|unavailable|sorry"
    "|string|str|text|varchar|bytes|bool|boolean|int|object|object object|array|function|prompt|stdin"
    "|redacted|filtered|masked|hidden|censored|scrubbed|protected|sensitive|removed|omitted|obfuscated|encrypted"
    "|not_logging_password|not_logging_parameter|value_specified_in_no_log_parameter"
)
# A variable's name has digits or mixed case, as in `DB_PASS2` and `dbPass`. With both, it is more likely a password.
_VARIABLE = r"(?-i:[A-Z\d_]+|[a-z\d_]+|[A-Za-z_]+)"
_PLACEHOLDER = lazy_regex(
    rf"""[\W_]*+ (?: (?-x:{_STATUS_WORDS}) | x{{3,}}+ | \d? ) [\W_]*+\Z
    | .*?(?:\*\*\*|\*masked|\[masked\]|redacted)                        # Somebody has masked it already.
    | \$[{{(] | \$(?-i:[A-Z_]++|[a-z_]++)\Z                             # a shell variable
    | \$(?=\w*?(?:pass|pw|token|secret|key)){_VARIABLE}\Z               # one that is named after a secret
    | %{_VARIABLE}%\Z                                                   # a variable of Windows
    | (?-i:[A-Z\d_]*_(?:PASSWORD|TOKEN|SECRET|KEY))\Z | (?:env|file):   # the name of a variable, or a reference
    | your[-_ ]\D*+\Z | [a-z]++\.\.\.\Z                                 # an instruction, or progress: `Creating...`
    | [=^~<>v]*+\d{{1,3}}(?:\.\d{{1,3}}){{2}}(?:[-+.][\w.-]*+)?\Z       # a package's version, but not a date
    | \{{\{{ | \{{\w*+\}}\Z | %(?:\(\w++\))?[sdvq]\Z | <.*>\Z | (?-i:\[[A-Z_ ]++\])\Z  # a template placeholder
    | \$\d\d?\Z | [:@](?:p\d++|[a-z_]++)\Z                              # an SQL parameter
    | \$(?:2[aby]|[156y]|argon2\w++|scrypt|pbkdf2[\w-]*+)\$             # a crypt hash
    | (?:pbkdf2_\w++|argon2|bcrypt\w*+|scram-sha-256)\$                 # a Django or PostgreSQL hash
    | (?:~|\.\.?)?/(?-i:[A-Za-z._][a-z_.-]{{2,}}+\d?)(?:/|\Z) | [a-z]:[\\/]   # the file that holds the secret
    | [\w./-]{{1,128}}\.(?:txt|ya?ml|json|pem|key|crt|conf|env|gpg)\Z
    | [a-z]++:// | arn:                                                 # the service that holds it
    """,
    re.VERBOSE | re.IGNORECASE | re.DOTALL,
)
_PATH = lazy_regex(r"/(?:[\w.@-]++/)+[\w.@ -]*+\Z")
# Validators put their message under the field's name, as in {"password": ["This field is required."]}.
_VALIDATION_MESSAGE = lazy_regex(
    r"(?i)(?=\S++ \S).*?\b(?:must|required|should|cannot|can't|too (?:short|long|common|weak)|at least|invalid"
    r"|incorrect|(?:is|are|do|does|may|was) not|do(?:es)?n't|has expired|please)\b"
)

_TOKEN_CHARACTERS = lazy_regex(r"[\w+/=.~%:|$!@#*^&-]++\Z")
# A class name consists of CamelCase words, as in `OAuth2IdToken$1`, or is an abbreviation such as `JWT`. A looser
# pattern would take the token `v1.Mq6KNavWZcwW` for a class, and leave it unmasked.
_CLASS_WORD = r"(?:[A-Z]++[a-z]{2,}+|Id|To|No|Of|By)(?:4j)?[$\d]*+"
_CLASS_NAME = rf"(?:(?:(?:[A-Z]{{1,3}}\d)?{_CLASS_WORD})++[A-Z]{{0,5}}|[A-Z]{{1,5}})"
_NOT_RANDOM = lazy_regex(
    rf"""0x[\da-fA-F]{{1,16}}\Z                                  # an address in memory
    | \d{{4}}-\d\d-\d\d                                          # a date
    | (?:\d{{1,4}}[wd])*+(?:[\d.]++(?:[nuµm]?s|[hm]|[kmg]b))+\Z  # a duration or a size; `d` is also a hex digit
    | (?:[a-z]\w*+\.)+{_CLASS_NAME}(?:@[\da-f]++|:)?\Z           # a Java class or object
    | [^@]++@[\w-]++(?:\.[\w-]++)+\Z                             # an e-mail address
    | sha\d++:
    """,
    re.VERBOSE,
)
_WORD = lazy_regex(r"[A-Za-z\d]++")
_LETTER_BESIDE_DIGIT = lazy_regex(r"[A-Za-z](?=\d)|\d(?=[A-Za-z])")
_CAPITAL_IN_WORD = lazy_regex(r"[a-z][A-Z]|[A-Z][A-Z](?=[a-z])")
# A word of the language, as in `oauth2-proxy`, unlike the hexadecimal `cafe` in a UUID.
_WORD_IN_NAME = lazy_regex(r"(?<![A-Za-z\d])(?![a-f\d]++\b)[a-z]{3,}+\d*+(?![A-Za-z])")
# A part of a name that is neither a word with a number, nor an abbreviation such as `k8s`.
_SCRAMBLED_PART = lazy_regex(r"(?<![a-z\d])(?=[a-z\d]{4})[a-z]*+\d++[a-z]")
# The hashes that Kubernetes appends to a name have up to ten characters, as in `grafana-admin-5f7b8c9d4k`.
_PART_OF_NAME = rf"(?:[a-z]{{1,{LONGEST_WORD}}}+\d{{0,4}}+|[a-z\d]{{1,10}}+)"
_RESOURCE_NAME = lazy_regex(rf"(?>(?:{_PART_OF_NAME}[-./]++)+){_PART_OF_NAME}\Z")
_NOT_A_PASSWORD = lazy_regex(
    r"[\w.-]++=\w|[^@]++@[\w-]++\.\w|\d{4}-\d\d|\w*+[(\[]|.*:\Z|(?i:sha|md5|argon|pbkdf|scram|base64|utf)"
    # A protocol or a duration may follow the word `password`. But `123456s` may well be a password.
    r"|HTTP/\d|\d{1,4}(?:\.\d++[mµ]?|[mµ])s\Z"
)
_SYMBOL = lazy_regex(r"[!#$%&*@^]")
_USER_AND_PASSWORD = lazy_regex(r"[\w.-]++:\w{6,}+\Z")
# No name has 32 letters and digits in a row, or 16 in the same case with a digit between two letters.
_TOO_LONG_FOR_WORDS = lazy_regex(
    r"(?<![A-Za-z\d])(?:[A-Za-z\d]{32}|(?=[A-Za-z]*+\d++[A-Za-z])(?:[a-z\d]{16}|[A-Z\d]{16}))"
)
_DIGIT_OR_SYMBOL = lazy_regex(rf"\d|{_SYMBOL.pattern}\w")
_COUNT = lazy_regex(r"(?!\d{6})[\d.,/%]++\Z")  # `1204`, `98.5%` or `12/15`, but `123456` is a popular password.
_PIN = lazy_regex(r"\d{3,8}\Z")

_SCHEME = lazy_regex(r"(?i:bearer|basic|token|negotiate|ntlm|api-?key|key|bot|jwt|splunk|ssws|client-id|oauth)[ +]++")
_PLAIN_WORD = lazy_regex(r"[A-Za-z][a-z]{0,14}[.:]?\Z")
# Digest, OAuth 1 and AWS put parameters into the header. Only these prove who the sender is.
_SECRET_PARAMETER = lazy_regex(r"""(?i:response|signature|token)=\\?["']?(?P<value>[^\s,"'\\]{8,}+)""")

_COOKIE = lazy_regex(
    r"""(?:\A|;[ ]?|,[ ]) (?P<name>[^\s=;,"']{1,128}+) = (?P<quote>["'])?
    (?P<value>[^\s;,"'\\]++ (?:[^;"'\\\r\n]++(?=(?P=quote)))?)  # Between quotes, it may have blanks and commas.
    """,
    re.VERBOSE,
)
# The attributes of Set-Cookie, and the cookies by which Google and Facebook count visitors.
_HARMLESS_COOKIE = lazy_regex(
    r"(?i)(?:path|domain|expires|max-age|samesite|priority|_gid|_fbp)\Z|_gat?(?:_|\Z)|_gcl_|__utm"
)
_SETTING = lazy_regex(r"[A-Za-z]{1,12}+(?:[-_/][A-Za-z]{1,12}+){0,3}\Z|[\d.]{1,7}\Z")  # `dark`, `en-GB`, `1`


def secret_spans(kind: SecretKind, value: str) -> Iterator[Span]:
    """Yield the (start, end) of each part of a value that must be masked, or nothing if the value is harmless.

    `kind` is the type of secret that the value's name implies. A scheme is kept: in `Bearer k3Jd8sLq0`, only the second
    word is masked.
    """
    if kind is SecretKind.COOKIES:
        yield from _secret_spans_in_cookies(value)
    elif kind is SecretKind.AUTHORIZATION:
        yield from _secret_spans_in_authorization(value)
    else:
        scheme = _SCHEME.match(value)  # as in `token: "Bearer x"`
        start = scheme.end() if scheme else 0
        if _is_secret(kind, value[start : start + EXAMINED_CHARACTERS]):
            yield start, len(value)


def is_placeholder(value: str) -> bool:
    """True for what stands in place of a secret, such as `null`, `***`, `${DB_PASSWORD}` or the path of a file."""
    return bool(_PLACEHOLDER.match(value[:EXAMINED_CHARACTERS]))


def looks_random(value: str) -> bool:
    """True for a value that looks like a generated token or a strong password, unlike a word, a number or a name."""
    value = value[:EXAMINED_CHARACTERS]
    if len(value) < SHORTEST_TOKEN or not _TOKEN_CHARACTERS.match(value) or _NOT_RANDOM.match(value):
        return False
    if is_placeholder(value):
        return False
    is_made_of_words = _is_made_of_words(value)
    if any(map(_is_random_word, _WORD.findall(value))):
        return not (is_made_of_words and _RESOURCE_NAME.match(value))

    # No single word is random. Letters beside digits still count if the value cannot be a name, as in `ada:hunter2`, or
    # if they alternate, as in `s3cr3t-v4lue`.
    if not _LETTER_BESIDE_DIGIT.search(value):
        return False
    if _SYMBOL.search(value) or _USER_AND_PASSWORD.match(value):
        return True
    return not is_made_of_words and _changes_often(value, at_least=2)


def looks_generated(value: str) -> bool:
    """True for a value that no person would choose as a name, so that it is a secret even on weak evidence.

    This is stricter than `looks_random`, which also accepts `backup2026` and a UUID.
    """
    value = value[:EXAMINED_CHARACTERS]
    is_name_or_uuid = "-" in value and value == value.lower()
    if is_name_or_uuid or not looks_random(value):
        return False
    return bool(_TOO_LONG_FOR_WORDS.search(value)) or _changes_often(value, at_least=3)


def looks_like_password(value: str) -> bool:
    """True for letters with a digit or a symbol, unless they are a `name=value` pair, a path or an address."""
    is_mixed = any(map(str.isalpha, value)) and bool(_DIGIT_OR_SYMBOL.search(value))
    return is_mixed and could_be_password(value)


def could_be_password(value: str) -> bool:
    """True for anything but a plain word, a placeholder, a `name=value` pair, a path or an address."""
    return not (value.isalpha() or is_placeholder(value) or _NOT_A_PASSWORD.match(value))


def _is_made_of_words(value: str) -> bool:
    """True for a lowercase name such as `default-token-x7k2p`, which has at most one scrambled part beside its words.

    A token in short groups, such as `6hddg-knocr-5t5bu-562c1`, has more of them, and may have a word by chance.
    """
    return value == value.lower() and bool(_WORD_IN_NAME.search(value)) and len(_SCRAMBLED_PART.findall(value)) <= 1


def _changes_often(value: str, *, at_least: int) -> bool:
    """Check whether a value changes between letters, digits, capitals and symbols more often than a name does."""
    changes = sum(len(change.findall(value)) for change in (_LETTER_BESIDE_DIGIT, _CAPITAL_IN_WORD, _SYMBOL))
    return changes >= max(at_least, len(value) / CHARACTERS_PER_CHANGE)


def _is_random_word(word: str) -> bool:
    """Check whether a run of characters mixes letters and digits, is too long for a word, or often changes case."""
    if len(word) < SHORTEST_TOKEN:
        return False
    if not word.isalpha():
        return not word.isdigit()
    if word.islower() or word.isupper():
        return len(word) > LONGEST_WORD
    # A name in CamelCase has a capital every five letters or so, and random letters have one much more often.
    has_many_capitals = len(_CAPITAL_IN_WORD.findall(word)) * 4 >= len(word)
    return has_many_capitals and len(word) >= 2 * SHORTEST_TOKEN


def _is_secret(kind: SecretKind, value: str) -> bool:
    """Check whether a value is plausible as a secret of this type, rather than a placeholder or a setting."""
    if kind is SecretKind.PIN:
        return bool(_PIN.match(value))
    if kind is SecretKind.TOKEN:
        return looks_random(value)
    if kind is SecretKind.ABOUT_PASSWORD:
        return looks_random(value) or (looks_like_password(value) and " " not in value)
    is_count = kind is SecretKind.PASS and _COUNT.match(value)
    # A generated password may begin with a slash too, but no top-level directory has a generated name.
    is_directory = kind is SecretKind.PWD and value.startswith("/") and not looks_generated(value.split("/")[1])
    if is_count or is_directory or is_placeholder(value):
        return False
    if kind is SecretKind.COOKIE:
        # Cookies also hold settings, such as `dark` or `en-GB`.
        return not _SETTING.match(value)

    # The name says that this is a password. Only a count, the path of a file, or a validator's message such as "is too
    # short" is kept. A random value in Base64 may resemble a path.
    is_small_number = value.isdigit() and len(value) < SHORTEST_NUMBER
    # Its slashes are replaced because `looks_random` would itself reject what begins like a path.
    is_path = _PATH.match(value) and not looks_random(value.replace("/", "-"))
    return not (is_small_number or is_path or _VALIDATION_MESSAGE.match(value))


def _secret_spans_in_authorization(header: str) -> Iterator[Span]:
    """Yield the ranges of the credentials in an Authorization header. The scheme, such as `Bearer`, is kept."""
    # Digest, OAuth 1 and AWS have parameters. Only `response=`, `signature=` and `token=` are secret.
    secret_parameters = [
        match.span("value") for match in _SECRET_PARAMETER.finditer(header) if not is_placeholder(match["value"])
    ]
    if secret_parameters:
        yield from secret_parameters
        return

    # After a known scheme, everything is secret, unless it is a placeholder or prose, as in "Bearer token missing".
    scheme = _SCHEME.match(header)
    if scheme:
        credentials = header[scheme.end() :].lstrip("\"'")
        first_word = credentials.partition(" ")[0]
        if not is_placeholder(credentials) and not _PLAIN_WORD.match(first_word):
            yield len(header) - len(credentials), len(header)
        return

    # The scheme is unknown or absent. In a header of one or two words, the last is a secret if it looks random.
    last_word_start = header.rfind(" ") + 1
    if header.count(" ") <= 1 and looks_random(header[last_word_start:]):
        yield last_word_start, len(header)


def _secret_spans_in_cookies(header: str) -> Iterator[Span]:
    """Yield the ranges of the cookie values in a header that may be secrets. Names and settings are kept."""
    is_value_without_name = "=" not in header.rstrip("=")  # A final `=` may be the padding of Base64.
    if is_value_without_name and looks_random(header):
        yield 0, len(header)
    for cookie in _COOKIE.finditer(header):
        # Skip attributes such as `Path`, and the cookies that only count visitors.
        if _HARMLESS_COOKIE.match(cookie["name"]):
            continue

        if _is_secret(kind_of_cookie(cookie["name"]), cookie["value"][:EXAMINED_CHARACTERS]):
            yield cookie.span("value")
