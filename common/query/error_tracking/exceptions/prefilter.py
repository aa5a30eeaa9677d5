"""Builds EVIDENCE, a regular expression with which scans skip texts that cannot contain an exception.

It is the second of two prefilters. The first, `root_cause_exception.CLUE`, also matches harmless texts such as a
request for `/index.php`. It cannot be narrowed, because it decides which texts are examined, so that would change the
kinds of errors. EVIDENCE only saves time: in a text that does not match it, the readers find no root cause, no names
and no missing key.
"""

import re

from common.formats.stack_trace_languages.catalog import LANGUAGES
from common.formats.stack_trace_languages.language_interface import any_of
from common.formats.unwrap_inner_message import TEXT_NAMES
from common.query.error_tracking.exceptions import from_text, remote_hosts, stable_message_parts

# A longer line counts as evidence, because a reader may cut out its middle, which can form new words.
MAX_CHARACTERS = from_text.LINE_CHARACTERS + from_text.PLACE_CHARACTERS

# An assertion becomes an optional group, and possessive parts may backtrack. Both only add matches.
_FOR_RE2 = {
    **dict.fromkeys(["(?=", "(?!", "(?<=", "(?<!"], "(?:|"),
    **{f"{quantifier}+": quantifier for quantifier in "*+?"},
    "(?>": "(?:",
    r"\Z": "$",
}
_COUNTS = r"(?P<counts>\{[\d,]+\})\+?"
_ESCAPE_OR_CLASS = r"\\.|\[\^?\]?(?:\\.|[^\]\\])*\]"


def _widened(pattern: str) -> str:
    """Convert a Python regular expression to one for RE2 that matches at least the same printable ASCII texts.

    RE2 has no lookaround and no possessive quantifiers, so these are relaxed. That can only add matches.
    """

    def translated(token: re.Match[str]) -> str:
        if token["counts"]:
            return token["counts"].replace("{,", "{0,")
        return _FOR_RE2.get(token[0], token[0])

    return re.sub("|".join([_ESCAPE_OR_CLASS, _COUNTS, *map(re.escape, _FOR_RE2)]), translated, pattern)


# For RE2. Unlike `root_cause_exception.CLUE`, it applies to the original text, not a lower-case or normalised one.
EVIDENCE = any_of(
    [
        "[^ -~]",  # line breaks, colours, and the letters on which Python and RE2 disagree
        rf'"(?:{"|".join(TEXT_NAMES)})" *:|\\u|msg=|message=|std(?:out|err) ',  # a wrapper with a message
        r'\\n|#012|^\[["{]',  # an escaped trace, or an array
        f"(?i:{remote_hosts.CLUE})",
        "Error|Exception",  # a class that is mentioned, or that has its own field
        *(language.evidence or any_of(map(re.escape, language.marks)) for language in LANGUAGES.values()),
        *(f"(?i:{language.clue})" for language in LANGUAGES.values() if language.read_without_frames),
        *(_widened(language.before_key) for language in LANGUAGES.values()),
        _widened(stable_message_parts.ALL_NAMES),
    ]
)
