"""Describes the secrets that are recognised by their own form or by what surrounds them, not by a name.

To add the tokens of a service, add its prefix to _SERVICE_TOKENS. Repetitions are possessive or bounded, so that no
text takes quadratic time.
"""

import base64
import binascii
import re
from collections.abc import Callable
from typing import NamedTuple

from common.text.lazy_regex import lazy_regex
from facade.ingest.filters.secret_detection.secret_values import is_placeholder, looks_random


class SecretPattern(NamedTuple):
    """One form of secret.

    Attributes:
        clue: an RE2 expression that matches every text with such a secret, even if the text has escapes.
        expression: finds a candidate, and captures it in the group `value`.
        is_secret: decides whether that candidate is a secret.
    """

    clue: str
    expression: re.Pattern[str]
    is_secret: Callable[[str], bool] = lambda value: not is_placeholder(value)


def _pattern(clue: str, expression: str, is_secret: Callable[[str], bool] | None = None) -> SecretPattern:
    """Build a SecretPattern, which describes how to find one form of secret.

    `clue` is a cheap RE2 expression that rules out most texts. `expression`, in verbose syntax, captures a candidate in
    the group `value`, and `is_secret` judges it. By default, anything but a placeholder such as `***` is a secret.
    """
    compiled = lazy_regex(expression, re.VERBOSE | re.ASCII)
    return SecretPattern(clue, compiled, is_secret) if is_secret else SecretPattern(clue, compiled)


def _is_basic_auth(encoded: str) -> bool:
    """True for the credentials of HTTP's Basic scheme, which are `user:password` in Base64."""
    try:
        decoded = base64.b64decode(encoded + "==").decode()  # Missing padding is an error, but surplus is ignored.
    except (binascii.Error, UnicodeDecodeError):
        return False
    return ":" in decoded and decoded.isprintable()


def _is_encoded_private_key(encoded: str) -> bool:
    """True if a PEM block that was encoded in Base64 again is a private key, and not a certificate, for example."""
    # The pattern guarantees 56 characters. They need no padding, and cover `-----BEGIN ENCRYPTED PRIVATE KEY-----`.
    begin_line = base64.b64decode(encoded[:56])
    return b"PRIVATE KEY" in begin_line


def _is_generated(value: str) -> bool:
    """True for a random value in mixed case, unlike a hash or a UUID."""
    return looks_random(value) and value != value.lower() and value != value.upper()


def _looks_like_password(value: str) -> bool:
    """True for a value that has a letter and a digit, and is not a `name=value` pair, a path or an address."""
    is_mixed = any(map(str.isdigit, value)) and any(map(str.isalpha, value))
    return is_mixed and not is_placeholder(value) and not _NOT_A_PASSWORD.match(value)


_NOT_A_PASSWORD = lazy_regex(
    r"[\w.-]++=\w|[^@]++@[\w-]++\.\w|\d{4}-\d\d|\w*+[(\[]|.*:\Z|(?i:sha|md5|argon|pbkdf|scram|base64|utf)"
    # A protocol or a duration follows a path such as `/reset-password`. But `123456s` may well be a password.
    r"|HTTP/\d|\d{1,4}(?:\.\d++[mµ]?|[mµ])s\Z"
)

# In a clue, these stand for a character that may be escaped.
_BLANK = r"(?:[ +]|%20)"
_SLASH = r"(?:\\|%5[Cc])*(?:/|%2[Ff])"
_COLON = r"(?::|%3[Aa])"

_URL_PATTERNS = (
    _pattern(  # postgresql://shop:x@db. The password may contain `@` or `/`, but `:8080/@ann` is a port and a path.
        rf"{_COLON}{_SLASH}{_SLASH}[^\s/\"]*{_COLON}[^\s\"]+(?:@|%40)",
        r"""://(?:[\w.%+~$-]{0,128}+(?:@[\w.-]{1,64}+)?):(?!\d{1,5}[/?\#,;|)])
        (?P<value>
            [^\s:/@"'<>]{1,64}+@[^\s:/@."'<>]{1,64}+/[^\s:@?="'<>]{1,64}+(?<!/)  # both `@` and `/`
            | [^\s/"'<>]{1,256} | [^\s:@"'<>]{1,256}+
        )@(?!sha\d{3}:)(?=[\w\[/%(])""",
    ),
    _pattern(  # https://x@git.example, where the user is a token
        rf"{_COLON}{_SLASH}{_SLASH}[\w-]{{20}}[\w-]*(?:@|%40)",
        r"(?:https?)://(?P<value>[\w-]{20,256}+)@",
        looks_random,
    ),
    _pattern(
        r"(?:@|%40)(?:tcp|unix)(?:\(|%28)", r"""(?<![\w.-])[\w.-]{1,64}+:(?P<value>[^\s"']{1,128})@(?:tcp|unix)\("""
    ),  # Go's MySQL
    _pattern(r"jdbc:oracle:", r"jdbc:oracle:\w++:\w++/(?P<value>[^\s@]{1,128}+)@"),
    _pattern(  # Signed URLs. The parameters of S3 and Google have names of their own; see `secret_names`.
        r"(?:[?&;]|u0026|%26|%3[Ff])(?i:sig|signature|hmac)(?:=|%3[Dd]|\\)",
        r"(?:[?&]|&amp;)(?i:sig|signature|hmac)=(?P<value>[\w%+/=~-]{16,}+)",
    ),
    _pattern(  # The code of an OAuth callback, an API key, or the key in a password reset link.
        r"(?:[?&;]|u0026|%26|%3[Ff])(?:code|key)(?:=|%3[Dd]|\\)[\w%./~-]{16}",
        r"(?:[?&]|&amp;)(?:code=|key=(?![\w%-]*+[./]))(?P<value>[\w%./~-]{16,}+)",
        _is_generated,
    ),
    _pattern(  # The URL of an incoming webhook is its password.
        r"hooks\.slack\.com|discord(?:app)?\.com|webhook\.office\.com",
        r"""(?: hooks\.slack\.com/(?:services|workflows|triggers)/(?:[A-Z\d]++/){2,3}
            | discord(?:app)?\.com/api/(?:v\d++/)?webhooks/\d++/
            | webhook\.office\.com/\S{1,128}?/IncomingWebhook/
        )(?P<value>[\w-]{16,}+)""",
    ),
)

# A command is either a line for a shell, or a list such as ['mysql', '-u', 'root', '-px'].
_GAP = r"""(?:["']?,[ ]?["']|[ ]++["']?)"""
_ARGUMENT = r"""(?P<value>(?<=['"])[^'"\\\n]{1,256}+(?=['"])|[^\s'"\\-][^\s'"\\]{0,255}+)"""


def _cli_password(programs: str, option: str) -> SecretPattern:
    """Build the pattern for a password that follows a command-line option, as in `redis-cli -h db -a hunter2`.

    `programs` and `option` are regular expressions. A match includes any quote before the program's name, for commands
    such as `["redis-cli", "-a", "hunter2"]`. A match that began inside a JSON string would be discarded, because each
    such string is searched by itself.
    """
    # Other arguments may precede the option, but not the start of the next command.
    other_arguments = rf"""(?:(?!;[ ]|[ ](?:&&|\||(?:{programs})[ ]))[^\n]){{0,400}}?"""
    return _pattern(
        rf"(?:{programs})[ \"'\\+%].*-",  # a cheap first test: the program's name, and later a dash
        rf"""["']?(?<![\w.-])(?:{programs})(?=[ "']){other_arguments}[ "']{option}{_ARGUMENT}""",
    )


_COMMAND_PATTERNS = (
    _cli_password("mysql(?:dump|admin|import|check|sh)?|mariadb(?:-dump|-admin)?", r"""-p(?:['"](?![,\]]))?"""),
    _cli_password(
        r"sshpass|mongo(?:sh|dump|restore|export|import)?|(?:docker|podman|registry|az)\W+login", f"-p{_GAP}"
    ),
    _cli_password("redis-cli|valkey-cli", f"-a{_GAP}"),
    _cli_password("sqlcmd|bcp|ipmitool|mosquitto_[ps]ub", f"-P{_GAP}"),
    _cli_password("ldap(?:search|add|modify|delete|whoami)", f"-w{_GAP}"),
    _cli_password("curl", rf"(?:-u|--user|--proxy-user)(?:{_GAP}|=)?[\w.@+-]{{0,128}}+:"),
    _cli_password("smbclient", rf"-U{_GAP}?[\w./@-]{{1,128}}+%"),
    _pattern(r"-pass(?:in|out|word)?\W+pass:", rf"""-pass(?:in|out|word)?{_GAP}pass:(?P<value>[^\s'"\\]{{1,256}}+)"""),
    _pattern(
        r"\| ?(?:sudo )?chpasswd",
        r"""echo[ ]["']?[\w.-]{1,64}+:(?P<value>[^\s'"]{1,256}+)["']?[ ]?\|[ ]?(?:sudo[ ])?chpasswd""",
    ),
    _pattern(  # SQL
        r"(?i:identified (?:with \w+ )?by )",
        r"""(?i:identified[ ](?:with[ ]\w++[ ])?by)[ ](?P<quote>['"])(?P<value>[^\n]{1,256}?)(?P=quote)(?!\w)""",
    ),
    _pattern(  # The stack traces of PHP before 8.2 show the arguments of a call.
        r"(?:(?:PDO|mysqli)-\S+__construct|mysqli?_connect)\(",
        r"(?:(?:PDO|mysqli)->__construct|mysqli?_connect)"
        r"\('[^']{0,256}+',[ ]'[^']{0,64}+',[ ]'(?P<value>[^']{1,256}+)'",
    ),
    _pattern(r'(?i:"auth\\*" )', r"""(?i:"auth")[ ](?:"[^"]{1,64}+"[ ])?"(?P<value>[^"]{1,256}+)"(?![ ]")"""),  # Redis
)

_SENTENCE_PATTERNS = (
    _pattern(  # "login with password hunter2"
        r"(?i:password (?:is:? |was:? |(?:is |was )?(?:set|reset|changed) to:? )?[^\s\d]*\d)",
        r"""(?i:\bpassword[ ](?:is:?[ ]|was:?[ ]|(?:is[ ]|was[ ])?(?:set|reset|changed)[ ]to:?[ ])?)
        (?P<value>[^\s"'\\,;]{6,64}+)(?![^\s"'\\,;])""",
        _looks_like_password,
    ),
    _pattern(  # "A temporary password is generated for root@localhost: x"
        r"(?i:(?:temporary|generated|initial|new) (?:\w+ )?password (?:is generated )?for )",
        r"""(?i:(?:temporary|generated|initial|new)[ ](?:\w++[ ])?password[ ](?:is[ ]generated[ ])?for[ ](?:user[ ])?)
        \S{1,64}(?::|[ ]is:?)[ ](?P<value>[^\s"\\]{6,64}+)(?![^\r\n"\\])""",
        lambda value: not value.isalpha() and not is_placeholder(value) and not _NOT_A_PASSWORD.match(value),
    ),
    _pattern(  # "rejected API key x", `aws configure set aws_secret_access_key x`
        r"(?i:(?:token|(?:api|access)[ _]key|secret) (?:is |was )?[\w+/=.~-]{20})",
        r"(?i:(?:\btoken|(?:access|auth)_token|(?:api|access)[ _]key|secret)[ ](?:is[ ]|was[ ])?)"
        r"""(?P<value>[\w+/=~-]{20,}+)(?![^\s,;)."'\\]|\.\w)""",
        _is_generated,
    ),
    _pattern(rf"(?i:bearer){_BLANK}", r"""\b(?i:bearer)[ ]["']?(?P<value>[\w+/=.~|-]{8,}+)""", looks_random),
    _pattern(rf"Basic{_BLANK}", r"""\bBasic[ ]["']?(?P<value>[A-Za-z\d+/]{8,1024}+={0,2})(?![\w+/])""", _is_basic_auth),
)

# For each service, the prefix of its tokens and the rest.
_SERVICE_TOKENS = (
    ("eyJ", r"[\w-]{8,4096}+\.[\w-]*+\.[\w-]*+(?:\.[\w-]++){0,2}"),  # a JSON Web Token, signed or encrypted
    ("AKIA", r"[A-Z\d]{16}"),  # AWS
    ("gh[pousr]_|github_pat_", r"\w{20,}+"),
    ("gl(?:pat|rt|dt|cbt|ptt|oas)-", r"[\w-]{16,}+(?:\.\w++){0,2}"),  # GitLab
    ("xox[abeprs]-|xapp-", r"[\w-]{10,}+"),  # Slack
    ("[sr]k_(?:live|test)_|whsec_", r"\w{10,}+"),  # Stripe
    ("sk-(?:proj|ant|svcacct|admin|or)-", r"[\w-]{20,}+"),  # OpenAI, Anthropic, OpenRouter
    ("sk-", r"[A-Za-z\d]{32,}+"),
    ("AIza", r"[\w-]{30,}+"),  # Google
    (r"ya29\.|GOCSPX-", r"[\w.-]{20,}+"),
    (r"SG\.", r"[\w-]{16,32}+\.[\w-]{16,}+"),  # SendGrid
    ("npm_|hf_|gsk_|r8_|lin_api_|sbp_|shp(?:at|ss|ca|pa)_", r"[A-Za-z\d]{30,}+"),  # npm, Hugging Face, Shopify ...
    ("pypi-AgE|dckr_pat_|tskey-|xkeysib-|ATATT3|sntry[su]_|glsa_|glc_", r"[\w=+/-]{20,}+"),  # PyPI, Docker, Grafana ...
    ("do[opr]_v1_|dapi", r"[a-f\d]{32,}+"),  # DigitalOcean, Databricks
    (r"hv[sbr]\.", r"[\w-]{24,}+"),  # Vault
    ("AGE-SECRET-KEY-1", r"[A-Z\d]{50,}+"),
)
_TOKEN_PATTERNS = (
    _pattern(
        "|".join(rf"(?:{prefix})[\w-]{{8}}" for prefix, _ in _SERVICE_TOKENS),
        rf"(?<![\w-])(?P<value>{'|'.join(f'(?:{prefix}){rest}' for prefix, rest in _SERVICE_TOKENS)})(?![A-Za-z\d])",
    ),
    _pattern(rf"\d{_COLON}AA[\w-]{{8}}", r"(?<!\d)\d{8,12}+:(?P<value>AA[\w-]{30,}+)"),  # a Telegram bot
)

# The lines between BEGIN and END of a private key. A log may truncate it, or have spaces in place of its line breaks.
KEY_START = lazy_regex(r"-----BEGIN [A-Z\d ]{0,20}PRIVATE KEY(?: BLOCK)?-----")
_PRIVATE_KEY = _pattern(
    "PRIVATE(?:[ +]|%20)KEY",
    rf"""(?-x:{KEY_START.pattern})\s*+(?:[A-Z][\w-]++:[ ][^\n]*+\n\s*+){{0,4}}
    (?P<value>[A-Za-z\d+/=]{{16,}}+(?>(?:\s++[A-Za-z\d+/=]{{16,}}+)*)
    (?:(?:\s++[A-Za-z\d+/=]++){{1,2}}(?=\s*+-----END))?)""",
    lambda _: True,
)

# Kubernetes encodes a whole key in Base64 again. All such texts begin alike, including those of certificates.
_ENCODED_KEY = _pattern("LS0tLS1CRUdJTi", r"(?P<value>LS0tLS1CRUdJTi[A-Za-z\d+/]{42,}+)", _is_encoded_private_key)

PATTERNS = (*_URL_PATTERNS, *_COMMAND_PATTERNS, *_SENTENCE_PATTERNS, *_TOKEN_PATTERNS, _PRIVATE_KEY, _ENCODED_KEY)
