"""Names the function around a position in original source code, which may be JavaScript, TypeScript, JSX or Vue.

The minified script cannot tell: a minifier inlines a function that is used once, and drops its name. So the name would
be wrong, and would change as soon as the function gets a second caller.

There is no parser for all these languages here. The lines that enclose a position are found by their indentation, and
each is searched for the head of a function whose body is still open at its end.
"""

import re
from collections.abc import Iterator

ANONYMOUS = "<anonymous>"
LINE_CHARACTERS = 500  # People write no longer lines.

_NAME = r"(?<![\w$#])[\w$#]++"
_TEXT_OR_COMMENT = re.compile(r""""(?:\\.|[^\\"])*"|'(?:\\.|[^\\'])*'|`(?:\\.|[^\\`])*`|/\*.*?\*/|//.*|/\*.*""")
# Each pair of brackets is replaced by one character with all that it holds, so only open brackets remain.
_PARENTHESES, _BRACES, _SQUARE_BRACKETS = "\x01", "\x02", "\x03"
_PAIR = re.compile(r"[(\[{][^()\[\]{}]*+[)\]}]")
_PARAMETERS = rf"(?:<[^=]*?>)?{_PARENTHESES}\s*+(?::[^{{;=]*+)?"  # with any type parameters and return type
_HEAD = re.compile(
    rf"(?:async\s+)?\bfunction\b[\s*]*+(?P<function>{_NAME})?\s*+{_PARAMETERS}\{{"
    # The body of an arrow function without braces ends at a comma or a semicolon.
    rf"|(?:async\s*)?(?:{_PARAMETERS}|{_NAME}\s*+)=>(?!\s*+{_BRACES})(?=[^,;]*?(?:[(\[{{]|$))"
    rf"|(?!(?:if|for|await|while|switch|catch|with)\b)(?P<method>{_NAME})\s*+{_PARAMETERS}\{{"
    rf"|\bclass\s+(?P<class>{_NAME})[^{{]*+\{{"
)
# What precedes a function and names it, such as `const pay: Handler = `, `pay: `, `onClick={` or `pay = useCallback(`
_WRAPPERS = r"(?:(?:React\.)?(?:use[A-Z]\w*|memo|forwardRef|computed|debounce|throttle)(?:<.*>)?\(\s*)*"
_ASSIGNMENT = re.compile(rf"(?P<name>{_NAME})\s*+(?::[^=,{{(]*+=|=\{{?|:)\s*+{_WRAPPERS}$")


def enclosing_function(lines: list[str]) -> str:
    """Name the innermost named function that is open at the end of `lines`, such as `total` or `Cart.total`.

    The last line is cut at the position. A callback without a name belongs to the function around it, and is ANONYMOUS
    if there is none. The result is "" if no function is found at all.
    """
    code = ""
    for line in _enclosing_lines(lines):
        code = f"{line} {code}"[: 4 * LINE_CHARACTERS]

    class_name = name = ""
    for head in _HEAD.finditer(code):
        if head["class"]:
            class_name = head["class"]
            continue
        assignment = _ASSIGNMENT.search(code, max(head.start() - LINE_CHARACTERS, 0), head.start())
        own_name = head["function"] or head["method"] or (assignment["name"] if assignment else "")
        if own_name and class_name:
            name = f"new {class_name}" if own_name == "constructor" else f"{class_name}.{own_name}"
        else:
            name = own_name or name or ANONYMOUS
        class_name = ""
    return name


def _enclosing_lines(lines: list[str]) -> Iterator[str]:
    """Yield the code of the last line, and then of each line above it that is indented less, without closed pairs."""
    indent = LINE_CHARACTERS
    pending = ""  # A line such as `) => {` or `} else {` continues one above it, which has the same indentation.
    for distance, line in enumerate(reversed(lines)):
        if len(line) > LINE_CHARACTERS:
            continue
        text = line.lstrip()
        line_indent = len(line) - len(text)
        if line_indent > indent or (line_indent == indent and not pending):
            continue
        code = _TEXT_OR_COMMENT.sub("", text).strip()
        if distance and not code:
            continue
        indent = line_indent
        pending = f"{code} {pending}"[:LINE_CHARACTERS]
        if not code.startswith((")", "}", "]", "{")):  # Some styles put an opening brace on a line of its own.
            yield _without_pairs(pending)
            pending = ""


def _without_pairs(code: str) -> str:
    marks = {"(": _PARENTHESES, "{": _BRACES, "[": _SQUARE_BRACKETS}
    count = 1
    while count:
        code, count = _PAIR.subn(lambda pair: marks[pair[0][0]], code)
    return code
