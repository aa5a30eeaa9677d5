"""Extracts the stable parts of an exception's message, which tell one bug from another.

Messages mix words from the code with users' values. Only the former may become part of an error's kind, or each value
would look like a new bug. From "no such column: price" it takes the name `price`, and from "coupon 'X7' not found" the
gist "not found".
"""

from common.formats.stack_trace_languages.catalog import LANGUAGES
from common.formats.stack_trace_languages.language_interface import any_of
from common.formats.stack_trace_languages.parsing_helpers import NAME, QUOTED_NAME
from common.text.lazy_regex import lazy_regex

NAMES_CHARACTERS = 150
SOURCE_CHARACTERS = 200  # An event keeps only this much of a source line, and its logged copy must agree.
TROUBLE = (
    "error|exception|fail|fatal|panic|warn|refus|denied|reject|time[d_-]*out|invalid|corrupt|abort|crash|deadlock"
    "|unavailable|unreachable|exhaust|exceed|overflow|expired|missing|mismatch|forbidden|unauthori|killed|broken"
)

# How databases, and programs in any language, name an attribute, a method, a variable, a module or a column
_SHARED_NAMES = (
    r"\b(?i:attribute|module|variable|method|property|field|column(?: name)?|relation|table|constraint|object name)"
    rf" {QUOTED_NAME}"
    rf"|\b(?:no such (?:column|table|function):|no column named|constraint failed:) {NAME}"
    rf"|\b(?:column|function) {NAME}(?:\([^()]*+\))? does not exist"
)
_NAMED = {name: lazy_regex(any_of([_SHARED_NAMES, language.names])) for name, language in LANGUAGES.items()}
ALL_NAMES = any_of([_SHARED_NAMES, *(language.names for language in LANGUAGES.values())])
_NAMED_IN_ANY = lazy_regex(ALL_NAMES)
_KEY = lazy_regex(
    rf"(?:{any_of(language.before_key for language in LANGUAGES.values())})(?!key not)"
    r"['\":]?(?P<key>[A-Za-z_][\w-]*+)(?:['\"]|$)"
)
_BUILD_NUMBER = lazy_regex(r"\$\d+")  # of an anonymous class, or of a name that a bundler has made unique
_MINIFIED_VARIABLE = lazy_regex(r"^[\w$]{1,2}(?:\.| (?=is not ))")
_NUMBERED = lazy_regex(r"\d{3}|\d[a-z]+\d|[_-]\d")  # a name that was made from an id, unlike `address2`
_BEFORE_VARIABLE = "└"  # loguru prints the values of variables below each source line
_COMPUTED_KEY = lazy_regex(r"[\w)\]](?:\[|\.pop\(|\.remove\()[A-Za-z_]")
_CONTAINER = lazy_regex(r"(?<!\w)([A-Za-z_]\w*+)\[[A-Za-z_]")

QUOTED = r"""(?<!\w)(?:'.*'|".*"|`.*['`])(?!\w)|=\(.*\)"""  # to the last quote, because a value may contain some
_QUOTED = lazy_regex(QUOTED)
_BARE_VALUE = lazy_regex(r"(?<!\S)[^\s\d/@]*+[\d/@]\S*+")
_NEGATION = r"no|not|cannot|can't|couldn't|unable|too|out|already|must|nil|unknown|unexpected|unsupported|illegal|bad"
_FILLER = r"to|be|of|such|an?|the|many|few"
_GIST = lazy_regex(
    rf"\b(?:(?:{_NEGATION}|invalid|missing|failed to)\b(?: (?:{_FILLER})\b)*(?: [a-z]++)?"
    rf"|(?!error|exception|panic)(?:{TROUBLE}|timed out|declin|duplicate|closed|locked|empty|negative|zero)[a-z]*+)"
)


def names_in(message: str, language: str = "", *, is_minified: bool = False) -> str:
    """Return the identifiers that an exception's message names, such as methods and columns, separated by spaces.

    "no such column: price" gives "price". The names help to tell one bug from another, so whatever varies is left out:
    names that contain an id, build suffixes such as `$1`, and, with `is_minified`, a leading variable of one or two
    characters.
    """
    if is_minified:
        message = _MINIFIED_VARIABLE.sub("", message)

    # The pattern has an alternative for each known wording, and its groups capture the names.
    matches = _NAMED.get(language, _NAMED_IN_ANY).finditer(message)
    names = (_BUILD_NUMBER.sub("", name) for match in matches for name in match.groups() if name)
    return " ".join(dict.fromkeys(name for name in names if not _NUMBERED.search(name)))[:NAMES_CHARACTERS]


def missing_key(line: str) -> str:
    """The key in an error such as `KeyError: 'total'`, if it may be a name in the code; otherwise ""."""
    match = _KEY.search(line)
    return match["key"][:NAMES_CHARACTERS] if match and not _NUMBERED.search(match["key"]) else ""


def is_literal(key: str, trace: str) -> bool | None:
    """Check whether a missing key is a string literal in the source lines of a trace, as in `row["total"]`.

    The result is False if the source computes a key, as in `row[name]`, and None if the source lines do not tell.
    """
    # Source lines are indented by four spaces. So are the lines in which loguru shows the values of variables.
    sources = [line for line in trace.split("\n") if line.startswith("    ") and _BEFORE_VARIABLE not in line]
    if any(f'"{key}"' in line or f"'{key}'" in line for line in sources):
        return True
    return False if any(map(_COMPUTED_KEY.search, sources)) else None


def containers_in(trace: str, line: str) -> str:
    """Name the dictionaries that Python's source line above the exception's `line` reads by a computed key.

    `net * rates[country]` gives "rates[]". The key is a user's value, so only this tells two lookups apart.
    """
    above, separator, _ = trace.partition(f"\n{line}")
    _, file_line, source = above.rpartition('\n  File "')
    lines = source.split("\n", 2)
    if not (separator and file_line and len(lines) > 1):
        return ""
    names = dict.fromkeys(_CONTAINER.findall(lines[1][:SOURCE_CHARACTERS]))
    return " ".join(f"{name}[]" for name in names)[:NAMES_CHARACTERS]


def gist_of(message: str) -> str:
    """The first words that say what is wrong, such as "not found" or "invalid coupon"; "" if there are none.

    Any other word may be a name or a search text, which need not stand in quotes.
    """
    unquoted = _QUOTED.sub("*", message.lower())  # first, because a word such as `q='4k` has an opening quote
    match = _GIST.search(_BARE_VALUE.sub("*", unquoted))
    return match[0][:NAMES_CHARACTERS] if match else ""
