"""Finds the parts of an error's message that the code has chosen, and not a user."""

from common.regex import lazy_regex

NAMES_CHARACTERS = 150
TROUBLE = (
    "error|exception|fail|fatal|panic|warn|refus|denied|reject|time[d_-]*out|invalid|corrupt|abort|crash|deadlock"
    "|unavailable|unreachable|exhaust|exceed|overflow|expired|missing|mismatch|forbidden|unauthori|killed|broken"
)

_NAME = r"([A-Za-z_$@#](?>(?:[\w$\\?!]|(?:\.|::|#)(?=\w))*))"
_QUOTE = r"\\?['\"`]"
# How runtimes and databases name an attribute, a method, a variable, a module or a column
_BEFORE_QUOTED_NAME = (
    r"\b(?i:attribute|keyword argument|positional arguments?:|module(?: named)?|import name|variable|method"
    r"|property|field|column(?: name)?|relation|table|constraint|object name|resolve keyword)"
    r"|\((?:reading|setting|Parameter)|^name|Cannot invoke|because(?: the return value of)?"
)
_BEFORE_BARE_NAME = (
    r"no such (?:column|table|function):|no column named|constraint failed:|uninitialized constant"
    r"|[Uu]ndefined (?:method|function|variable|property:)|member function"
)
_NAMED = lazy_regex(
    rf"(?:{_BEFORE_QUOTED_NAME}) {_QUOTE}{_NAME}"
    rf"|\b(?:{_BEFORE_BARE_NAME}) {_NAME}"
    rf"|\b(?:column|function) {_NAME}(?:\([^()]*+\))? does not exist"
    rf"|(?<![\w$.]){_NAME} is not (?:a function|a constructor|defined|iterable)\b"
    rf"|^{_NAME}\(\) (?:missing|takes|got) "
)
_KEY = lazy_regex(
    r"(?:KeyError(?:: |\()|key not found: |Undefined (?:array key|index:) |The given key )(?!key not)"
    r"['\":]?([A-Za-z_][\w-]*+)(?:['\"]|$)"
)
_NUMBERED = lazy_regex(r"\d{3}|\d[a-z]+\d|[_-]\d")  # a name that was made from an id, unlike `address2`
_BEFORE_VARIABLE = "└"  # loguru prints the values of variables below each source line
_COMPUTED_KEY = lazy_regex(r"[\w)\]](?:\[|\.pop\(|\.remove\()[A-Za-z_]")

QUOTED = r"""(?<!\w)(?:'.*'|".*"|`.*['`])(?!\w)|=\(.*\)"""  # to the last quote, because a value may contain some
_QUOTED = lazy_regex(QUOTED)
_BARE_VALUE = lazy_regex(r"(?<!\S)[^\s\d/@]*+[\d/@]\S*+")
_NEGATION = r"no|not|cannot|can't|couldn't|unable|too|out|already|must|nil|unknown|unexpected|unsupported|illegal|bad"
_FILLER = r"to|be|of|such|an?|the|many|few"
_GIST = lazy_regex(
    rf"\b(?:(?:{_NEGATION}|invalid|missing|failed to)\b(?: (?:{_FILLER})\b)*(?: [a-z]++)?"
    rf"|(?!error|exception|panic)(?:{TROUBLE}|timed out|declin|duplicate|closed|locked|empty|negative|zero)[a-z]*+)"
)


def names_in(message: str) -> str:
    """The attributes, methods and columns that a message names, with blanks between them."""
    names = (name for match in _NAMED.finditer(message) for name in match.groups() if name)
    return " ".join(dict.fromkeys(name for name in names if not _NUMBERED.search(name)))[:NAMES_CHARACTERS]


def missing_key(line: str) -> str:
    """The key in an error such as `KeyError: 'total'`, if it may be a name in the code; otherwise ""."""
    match = _KEY.search(line)
    return match[1][:NAMES_CHARACTERS] if match and not _NUMBERED.search(match[1]) else ""


def is_literal(key: str, trace: str) -> bool | None:
    """Whether the source lines in a trace have a key itself, as `row["total"]` does; None if they do not tell."""
    sources = [line for line in trace.split("\n") if line.startswith("    ") and _BEFORE_VARIABLE not in line]
    if any(f'"{key}"' in line or f"'{key}'" in line for line in sources):
        return True
    return False if any(map(_COMPUTED_KEY.search, sources)) else None


def gist_of(message: str) -> str:
    """The first words that say what is wrong, such as "not found" or "invalid coupon"; "" if there are none.

    Any other word may be a name or a search text, which need not stand in quotes.
    """
    unquoted = _QUOTED.sub("*", message.lower())  # first, because a word such as `q='4k` has an opening quote
    match = _GIST.search(_BARE_VALUE.sub("*", unquoted))
    return match[0][:NAMES_CHARACTERS] if match else ""
