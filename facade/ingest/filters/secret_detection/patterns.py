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
from facade.ingest.filters.secret_detection.secret_names import VERBS
from facade.ingest.filters.secret_detection.secret_values import (
    could_be_password,
    is_placeholder,
    looks_generated,
    looks_like_password,
    looks_random,
)


class SecretPattern(NamedTuple):
    """One form of secret.

    Attributes:
        clue: an RE2 expression that matches every text with such a secret, even if the text has escapes.
        expression: finds a candidate, and captures it in the group `value`. A match without that group only skips text.
        is_secret: decides whether that candidate is a secret.
        is_guess: only the words before the candidate suggest a secret, so its copies in the record are not masked.
    """

    clue: str
    expression: re.Pattern[str]
    is_secret: Callable[[str], bool] = lambda value: not is_placeholder(value)
    is_guess: bool = False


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


def _is_random_in_mixed_case(value: str) -> bool:
    """True for a random value in mixed case, unlike a hash or a UUID."""
    return looks_random(value) and value != value.lower() and value != value.upper()


def _is_argument(value: str) -> bool:
    """False for a placeholder, and for the numbers that Docker takes in `-p 8080:80` and `-p 127.0.0.1:53:53/udp`."""
    value = value.rstrip(";)")  # The shell's punctuation may follow.
    return not is_placeholder(value) and not _PORT_MAPPING.match(value)


_PORT_MAPPING = lazy_regex(r"(?:[\d.-]++:){1,2}[\d-]++(?:/[a-z]++)?\Z")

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
    _pattern(r"jdbc:oracle:|sqlplus ", r"(?:jdbc:oracle:\w++:|sqlplus[ ](?:-\w++[ ])?)\w++/(?P<value>[^\s@]{1,128}+)@"),
    _pattern(  # Signed URLs. The parameters of S3 and Google have names of their own; see `secret_names`.
        r"(?:[?&;]|u0026|%26|%3[Ff])(?i:sig|signature|hmac)(?:=|%3[Dd]|\\)",
        r"(?:[?&]|&amp;)(?i:sig|signature|hmac)=(?P<value>[\w%+/=~-]{16,}+)",
    ),
    _pattern(  # The code of an OAuth callback, an API key, or the key in a password reset link.
        r"(?:[?&;]|u0026|%26|%3[Ff])(?:code|key)(?:=|%3[Dd]|\\)[\w%./~-]{16}",
        r"(?:[?&]|&amp;)(?:code=|key=(?![\w%-]*+[./]))(?P<value>[\w%./~-]{16,}+)",
        _is_random_in_mixed_case,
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
_OPERAND = r"(?![\d-])\S{1,256}+"  # neither an option nor its number
_ARGUMENT = r"""(?P<value>(?<=['"])[^'"\\\n]{1,256}+(?=['"])|[^\s'"\\-][^\s'"\\]{0,255}+)"""


# A server gives its name to its folders, user and container too. So the name is not a command if it is the value of an
# option or the end of a folder, as in `--name mongo` and `/var/lib/mysql`, unless a client's user or host follows it.
# Of the short options, only those for a user, host, name, group or owner count. Most others are switches that a command
# does follow, as in `sudo -E mysql` and `bash -lc mysql`.
_OPTION_WITH_VALUE = r"[ ](?:--[\w-]++|-[uhngo]|-user|-name)[ =]"
_FOLDER = r"(?<!bin)(?<!\.)/"  # The slash in `/usr/bin/mysql` and `./mysql` precedes a program.
_CLIENT_OPTION = r"[ ](?:-u(?!ser)|-h|--user|--host)"  # `-user` is an option of `find`.
_NOT_A_COMMAND = rf"(?:{_OPTION_WITH_VALUE}|{_FOLDER})(?:mysql|mariadb|mongo)(?=[ ])(?!{_CLIENT_OPTION})"


def _cli_password(programs: str, option: str) -> SecretPattern:
    """Build the pattern for a password that follows a command-line option, as in `redis-cli -h db -a hunter2`.

    `programs` and `option` are regular expressions. A match includes any quote before the program's name, for commands
    such as `["redis-cli", "-a", "hunter2"]`. A match that began inside a JSON string would be discarded, because each
    such string is searched by itself.
    """
    # Other arguments may precede the option, but not the start of the next command.
    other_arguments = rf"""(?>{_NOT_A_COMMAND}|(?!;[ ]|[ ](?:&&|\||(?:{programs})[ ]))[^\n]){{0,400}}?"""
    return _pattern(
        rf"(?:{programs})[ \"'\\+%].*-",  # a cheap first test: the program's name, and later a dash
        rf"""{_NOT_A_COMMAND} | ["']?(?<![\w.-])(?:{programs})(?=[ "']){other_arguments}[ "']{option}{_ARGUMENT}""",
        _is_argument,
    )


# `-P passphrase` or `-P 'Enter key'`. In a list of arguments, the closing quote belongs to the gap that follows.
_SSHPASS_PROMPT = rf"""-P{_GAP}?(?:(?<=["'])[^"'\n]{{1,64}}+(?:["'](?=[ ]))?|[^\s"']{{1,64}}+)"""

_COMMAND_PATTERNS = (
    _cli_password("mysql(?:dump|admin|import|check|sh)?|mariadb(?:-dump|-admin)?", r"""-p(?:['"](?![,\]]))?"""),
    _cli_password("mongo(?:sh|dump|restore|export|import)?", f"-p{_GAP}"),
    _cli_password(r"(?:docker|podman|buildah|skopeo|registry|az|oc|cf)\W+login|twine\W+upload", f"-p{_GAP}"),
    _pattern(  # Only sshpass's own options may precede its `-p`. A later one belongs to the command that it runs.
        r"sshpass\W.*p",
        rf"""["']?\bsshpass{_GAP}(?:(?:-v|{_SSHPASS_PROMPT}){_GAP}){{0,2}}-p(?:{_GAP}|["'])?{_ARGUMENT}""",
    ),
    _pattern(
        r"zip (?:-\w+ )*-P |7z[az]? [aetx] .*-p",
        rf"""(?:(?<![\w./-])|(?<=bin/))
        (?: (?:un)?zip[ ](?:-\w++[ ]){{0,4}}-P[ ] | 7z[az]?[ ][aetx][ ](?:[^\s;|&]++[ ]){{0,6}}?-p )["']?{_ARGUMENT}""",
    ),
    _cli_password("redis-cli|valkey-cli", f"-a{_GAP}"),
    _cli_password("sqlcmd|bcp|ipmitool|mosquitto_[ps]ub", f"-P{_GAP}"),
    _cli_password("ldap(?:search|add|modify|delete|whoami)", f"-w{_GAP}"),
    _cli_password("curl", rf"(?:-u|--user|--proxy-user)(?:{_GAP}|=)?(?!\d++:\d++(?!\S))[\w.@+-]{{0,128}}+:"),
    _cli_password("smbclient", rf"-U{_GAP}?[\w./@-]{{1,128}}+%"),
    _pattern(r"-pass(?:in|out|word)?\W+pass:", rf"""-pass(?:in|out|word)?{_GAP}pass:(?P<value>[^\s'"\\]{{1,256}}+)"""),
    _pattern(
        r"\| ?(?:sudo )?chpasswd",
        r"""echo[ ]["']?[\w.-]{1,64}+:(?P<value>[^\s'"]{1,256}+)["']?[ ]?\|[ ]?(?:sudo[ ])?chpasswd""",
    ),
    _pattern(  # Other programs that read a password from a pipe
        r"\| ?sudo -S|passwd --stdin|--password-stdin",
        r"""echo[ ](?:-n[ ])?["']?(?P<value>[^\s'"|]{4,256}+)["']?[ ]?\|[ ]?
        (?:sudo[ ]-S|[^|;&\n]{0,200}?(?:passwd[ ]--stdin|--password-stdin))""",
    ),
    _pattern(  # Commands that take a password at a fixed position
        r"htpasswd -\w*b|rabbitmqctl (?:add_user|change_password) |vault login |ConvertTo-SecureString ",
        rf"""(?: htpasswd[ ]-(?=\w*b)(?:(?=\w*n)\w++|\w++[ ]{_OPERAND})[ ]{_OPERAND}  # With -n, there is no file.
            | rabbitmqctl[ ](?:add_user|change_password)[ ]{_OPERAND}
            | vault[ ]login(?=[ ][\w.-]{{20}})
            | ConvertTo-SecureString(?:[ ]-String)?(?=[ ]["'])
        )[ ]["']?{_ARGUMENT}""",
    ),
    _pattern(  # SQL
        r"(?i:identified (?:with \w+ )?by |set password for )",
        r"""(?i:identified[ ](?:with[ ]\w++[ ])?by[ ]|set[ ]password[ ]for[ ]\S{1,128}+[ ]=[ ](?:password\()?)
        (?P<quote>['"])(?P<value>[^\n]{1,256}?)(?P=quote)(?!\w)""",
    ),
    _pattern(  # The stack traces of PHP before 8.2 show the arguments of a call.
        r"(?:(?:PDO|mysqli)-\S+__construct|mysqli?_connect)\(",
        r"(?:(?:PDO|mysqli)->__construct|mysqli?_connect)"
        r"\('[^']{0,256}+',[ ]'[^']{0,64}+',[ ]'(?P<value>[^']{1,256}+)'",
    ),
    _pattern(  # Python's requests
        r"(?:auth=|BasicAuth)\(\\*['\"]",
        r"""(?:\bauth=|BasicAuth)\((?P<quote>['"])[^'"\n]{1,64}+(?P=quote),[ ]?['"](?P<value>[^'"\n]{1,256}+)['"]\)""",
    ),
    _pattern(r'(?i:"auth\\*" )', r"""(?i:"auth")[ ](?:"[^"]{1,64}+"[ ])?"(?P<value>[^"]{1,256}+)"(?![ ]")"""),  # Redis
)

# The words between the name of a secret and its value, as in "password for user ada was changed to x". The clues use
# them too, and RE2 has no possessive quantifiers.
_OWNER = r"(?:[ ]is[ ]generated)?[ ](?:for|of)[ ](?:the[ ])?(?:user[ ])?[^\s:]+(?:[ ]user)?"
_VERB = r"(?:[ ](?:is|was):?|(?:[ ]is|[ ]was|[ ]has[ ]been)?[ ](?:set|reset|changed)[ ]to:?)"
_LINK = rf"(?:(?:{_OWNER})?{_VERB}|{_OWNER}(?::|[ ]to))[ ]"
_WORD_WITH_DIGIT_OR_SYMBOL = r"\S*[\d!#$%&*@^]"
# The end of an option, a path or a command, as in `--no-password`, `/account/password` and `reset-password`.
_IN_LONGER_NAME = rf"(?:(?<!\w)--|/)[\w.-]{{0,64}}password|\b(?:{VERBS})-password"
_ANNOUNCEMENT = r"(?:temporary|generated|initial|new)[ ](?:\w+[ ])?password"
_ONE_TIME_CODE = "otp|(?:verification|2fa|mfa|otp|one-time)[ ]code"

_SENTENCE_PATTERNS = (
    _pattern(  # "login with password hunter2"
        rf"(?i:(?:password|requirepass)(?:{_VERB})? {_WORD_WITH_DIGIT_OR_SYMBOL})",
        rf"""{_IN_LONGER_NAME}
        | (?i:\b(?:password|requirepass)(?:{_VERB})?[ ])(?P<value>[^\s"'\\,;]{{6,64}}+)(?![^\s"'\\,;])""",
        looks_like_password,
    ),
    _pattern(  # "the password for ada is x". Nothing may follow such a password.
        rf"(?i:password{_LINK}{_WORD_WITH_DIGIT_OR_SYMBOL})",
        rf"""{_IN_LONGER_NAME}
        | \bto[ ]\w++[ ](?:the[ ])?password  # An error follows "failed to reset password for ada:".
        | (?i:\bpassword{_LINK})["']?(?P<value>[^\s"'\\]{{6,64}}+)'?(?![^\r\n"\\])""",
        looks_like_password,
    ),
    _pattern(  # "A temporary password is generated for root@localhost: x" announces one, so it needs less evidence.
        rf"(?i:{_ANNOUNCEMENT}{_OWNER})",
        rf"""(?i:{_ANNOUNCEMENT}{_OWNER}(?::|{_VERB}))[ ](?P<value>[^\s"\\]{{6,64}}+)(?![^\r\n"\\])""",
        could_be_password,
    ),
    _pattern(  # "rejected API key x", `aws configure set aws_secret_access_key x`
        rf"(?i:(?:token|(?:api|access|secret)[ _]key|secret)(?:{_LINK}| )[\w+/=.~-]{{20}})",
        rf"(?i:(?:\btoken|(?:access|auth)_?token|(?:api|access|secret)[ _]key|secret)(?:{_LINK}|[ ]))"
        r"""(?!0x)(?P<value>[\w+/=~-]{20,}+)(?![^\s,;)."'\\]|\.\w)""",
        looks_generated,
    ),
    _pattern(  # "the OTP for ada is 481516"
        rf"(?i:(?:{_ONE_TIME_CODE})(?:{_LINK}|: )\d{{4}})",
        rf"(?i:\b(?:{_ONE_TIME_CODE})(?:{_LINK}|:[ ]))(?P<value>\d{{4,8}}+)(?![\w-]|[ .]\w)",
    ),
    _pattern(  # "using credentials ada:x"
        r"(?i:(?:with|using) credentials:? [\w.@-]+:)",
        r"""(?i:(?:with|using)[ ]credentials):?[ ][\w.@-]{1,64}+:(?P<value>[^\s"'\\,;:/]{6,64}+)(?![:/])""",
        looks_like_password,
    ),
    _pattern(rf"(?i:bearer){_BLANK}", r"""\b(?i:bearer)[ ]["']?(?P<value>[\w+/=.~|-]{8,}+)""", looks_random),
    _pattern(rf"AUTH{_BLANK}PLAIN{_BLANK}A", r"\bAUTH[ ]PLAIN[ ](?P<value>A[A-Za-z\d+/]{11,}+)"),  # SMTP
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

# The last lines of a key without its BEGIN, as in the part of a long entry that arrives without the one before it.
_END_OF_KEY = _pattern(
    "PRIVATE(?:[ +]|%20)KEY",
    r"""(?<![^\n])(?:
        (?P<value>(?:[A-Za-z\d+/=]{16,}+|[A-Za-z\d+/=]++(?=\r?\n-----END))(?>(?:\s++[A-Za-z\d+/=]{16,}+)*)
        (?:\s++[A-Za-z\d+/=]++){0,2})\s*+-----END[ ][A-Z\d ]{0,20}PRIVATE[ ]KEY
        | (?:[A-Za-z\d+/=]{16,}+\s*+)++  # Other Base64 is skipped, so that it is not read again from each line.
    )""",
    lambda _: True,
)

# Kubernetes encodes a whole key in Base64 again. All such texts begin alike, including those of certificates.
_ENCODED_KEY = _pattern("LS0tLS1CRUdJTi", r"(?P<value>LS0tLS1CRUdJTi[A-Za-z\d+/]{42,}+)", _is_encoded_private_key)

_GUESSES = tuple(pattern._replace(is_guess=True) for pattern in (*_COMMAND_PATTERNS, *_SENTENCE_PATTERNS))
PATTERNS = (*_URL_PATTERNS, *_GUESSES, *_TOKEN_PATTERNS, _PRIVATE_KEY, _END_OF_KEY, _ENCODED_KEY)
