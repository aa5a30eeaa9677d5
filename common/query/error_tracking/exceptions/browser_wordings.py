"""Translates the errors of Firefox and Safari into the words of V8, so that a bug has one kind in all browsers.

The translation decides only the kind. Users see the message as it was sent.
"""

from common.text.lazy_regex import lazy_regex

# Only some browsers give this error a stack, and that begins in the SDK. Its message names the host instead.
FAILED_FETCH = "TypeError: Failed to fetch"

_NAME = r"[\w$#]++"
_READING = r"TypeError: Cannot read properties of undefined (reading '\1')"
_OVERFLOW = "RangeError: Maximum call stack size exceeded"

# Each pattern matches the start of `Type: message`.
_WORDINGS = {
    # Firefox
    r"TypeError: can't access property Symbol\.iterator, (\S++) is ": r"TypeError: \1 is not iterable",
    rf"TypeError: can't (?:access|assign to) property \"({_NAME})\"": _READING,
    r"TypeError: invalid assignment to const ": "TypeError: Assignment to constant variable.",
    r"TypeError: cyclic object value": "TypeError: Converting circular structure to JSON",
    r"TypeError: can't convert (?:undefined|null) to object": "TypeError: Cannot convert undefined or null to object",
    r"TypeError: reduce of empty array": "TypeError: Reduce of empty array with no initial value",
    r"ReferenceError: can't access lexical declaration": "ReferenceError: Cannot access 'it' before initialization",
    r"InternalError: too much recursion": _OVERFLOW,
    # Safari
    rf"TypeError: (?:undefined|null) is not an object \(evaluating '.*?\.({_NAME})(?: = .*)?'\)$": _READING,
    r"TypeError: Attempted to assign to readonly property": "TypeError: Assignment to constant variable.",
    r"TypeError: JSON\.stringify cannot serialize cyclic": "TypeError: Converting circular structure to JSON",
    rf"ReferenceError: Can't find variable: ({_NAME})": r"ReferenceError: \1 is not defined",
    r"ReferenceError: Cannot access uninitialized": "ReferenceError: Cannot access 'it' before initialization",
    r"RangeError: Array (?:size|length) (?:is not|must be) a": "RangeError: Invalid array length",
    # Both
    r"TypeError: (?:NetworkError when attempting to fetch resource\.|Load failed|Failed to fetch)((?: \(.*)?)$": (
        rf"{FAILED_FETCH}\1"
    ),
    r"RangeError: (?:invalid date|Invalid Date)$": "RangeError: Invalid time value",
    r"URIError: (?:malformed URI sequence|URI error)$": "URIError: URI malformed",
}
_PATTERNS = [(lazy_regex(pattern), wording) for pattern, wording in _WORDINGS.items()]
_TYPES = frozenset(pattern.partition(":")[0] for pattern in _WORDINGS)


def in_words_of_v8(type_name: str, message: str) -> str:
    """Return `Type: message` as V8 would print it, or "" unless it is a known wording of another browser."""
    if type_name not in _TYPES:
        return ""
    line = f"{type_name}: {message}"
    return next((match.expand(wording) for pattern, wording in _PATTERNS if (match := pattern.match(line))), "")
