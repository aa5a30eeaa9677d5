"""Recognises sensitive-looking names that have no value: the name of a logger, or the end of a URL path.

In `ERROR shop.password_reset: no mail server` and `POST /oauth/token: 502`, the text after the colon is not a secret.
Strict names do not make this distinction. When in doubt, a name counts as a key, so that its value is masked.
"""

import re

from common.text.lazy_regex import lazy_regex

BEFORE_CHARACTERS = 300  # So much of the line before a name is examined.

# These match the end of the text before a name.
_PATH = lazy_regex(
    r"""(?<![^\s"'`(\[=])
    (?: [.~]{0,2}/ | \w++:// | [A-Z]:\\ | [\w.-]++/[\w.-]++/ )  # with one slash in it, `user/password` is not a path
    [\w./\\:@~%+-]*+(?<=[/\\.])\Z""",
    re.VERBOSE,
)
_PACKAGE = r"(?P<package>(?:\w++(?:\.|::|\\))*+)\Z"
_AFTER_LEVEL = lazy_regex(
    r"\b(?i:trace|debug|info|notice|warn|warning|error|critical|severe|fatal)\b\]?"
    rf"(?:[ \t:|-]|\[[^\]]*+\]|\d++ |in )++{_PACKAGE}"  # a thread or a process id may follow, or Flask's `in`
)
_AT_START = lazy_regex(rf"(?:\A|\]:? |\d:\d\d\S*+ ){_PACKAGE}")  # of the message, which follows any tag or time

_CLASS = lazy_regex(r"[A-Z]\w*(?:Service|Controller|Handler|Manager|Provider|Filter|Validator|Client|Job|Worker)\b")
# A long word with a letter and a digit, such as a generated password, but not a duration or a pair.
_SECRET = lazy_regex(r"(?![\d.]++\w?s\b|[a-z_]++=\w|HTTP/)(?=\S{0,99}\d)(?=\S{0,99}[A-Za-z])\S{8}")
# A single word with a digit, or a word with its source or its owner. But `waiting for` begins a sentence.
_VALUE = lazy_regex(r"(?m)[^\s\d]*+\d\S*+$|\S++(?<!ing|.ed) (?:from (?:env|the env|vault|file|config)|for user)")
_SENTENCE = lazy_regex(r"(?:[A-Z]{2,5}|[^\W\d_][^\W\d_A-Z]*+(?:'t)?|\d{1,3})[,:]? (?![\w.-]++(?:=|: \S++$))[\w\"'/]")


def ends_path(name: re.Match[str]) -> bool:
    """Check whether a matched name ends a path, as in `POST /oauth/token: 502`, but not in `https://token:x@host`."""
    if _SECRET.match(name.string, name.end()):  # Vault and AWS name their secrets by paths
        return False
    return name[0].endswith(" ") and "=" not in name[0] and bool(_PATH.search(_before(name)))


def names_logger(name: re.Match[str], *, ends_with_key: bool) -> bool:
    """Check whether a matched name is that of a logger, as in `ERROR shop.password_reset: no mail server`.

    `ends_with_key` says that the name ends with a masked word, like `db.password`. Such a name is likelier to have a
    secret, so it needs more evidence.
    """
    if name["quote"] or (name["sign"] or "").strip() != ":":
        return False

    # A logger's name is spelled like a class, or it stands after the level (or at the start) and before a sentence.
    # With `ends_with_key`, only a name in a package between a level and a sentence counts.
    before = _before(name)
    after_level = _AFTER_LEVEL.search(before)
    is_before_sentence = bool(_SENTENCE.match(name.string, name.end()))
    if ends_with_key:
        is_logger = is_before_sentence and bool(after_level and after_level["package"])
    else:
        is_class = bool(_CLASS.match(name[0]))
        is_logger = is_class or (is_before_sentence and bool(after_level or _AT_START.search(before)))
    # Even then, what follows may be a value, such as a single word with a digit. This is tested last, because it reads
    # up to the next blank, which may be far away.
    return is_logger and not _VALUE.match(name.string, name.end())


def _before(name: re.Match[str]) -> str:
    return name.string[max(name.start() - BEFORE_CHARACTERS, 0) : name.start()]
