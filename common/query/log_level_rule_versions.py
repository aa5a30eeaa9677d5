"""Records how the rules that derive levels have changed between releases, so that reads can correct stored levels.

A segment stores the level of each message, and the version of the rules that derived it. Deriving levels from texts is
slow, so a read does that again only for the messages on which that version and the present one may disagree.

A change of the rules needs a new RULES, an entry in CHANGES_SINCE for the old one, and a review of the other entries.
"""

from collections.abc import Callable
from typing import NamedTuple

from common.query.log_level_from_fields import is_level_or_severity, may_state

RULES = 5  # the present version; 0.3.0 wrote 0, 0.4.0 wrote 1, no release wrote 2, 0.5.0 wrote 3, and 0.6.0 wrote 4


class LevelChanges(NamedTuple):
    """A message has kept its level unless one of its fields or its text is affected.

    Attributes:
        affects_field: tests the name of a field.
        texts: an RE2 pattern for the affected texts. It also matches their normalised texts.
    """

    affects_field: Callable[[str], bool]
    texts: str


# These patterns describe finished releases, so they do not follow the word lists of the present rules.
_WORDS = "TRACE|DEBUG|INFO|NOTICE|WARN|WARNING|ERROR|SEVERE|FATAL|CRITICAL|PANIC"
_GAP = r"(?:\x1b\[[\d;]*m)*"
_HINT = rf"{_WORDS}|err|crit|alert|emerg|level|lvl|severity|\b(?:dbg|inf|wrn|ftl)\b|log: |php (?:parse|depr)|[\x1b\n]"
_WRAPPERS_AND_NUMBERS = (
    r'(?i)\{\s*"|(?:msg|message)=|std(?:out|err) [fp] |<\d+>'
    rf'|(?:level|lvl|severity){_GAP}(?:=|": ?){_GAP}"?{_GAP}\d'
)
_ACCESS_LINES = rf'\] "(?s:.*)(?:{_HINT})|(?:{_HINT}).*\] "'
_COLOURS = r"\x1b|\\u0"  # also as JSON escapes them
_NEW_WORDS = (
    rf"^{_GAP} {_GAP}(?:{_WORDS})|emergency|verbose|vrb|\.{_GAP}alert"
    rf"|(?:Critical|Error|Warning|Information|Verbose){_GAP}(?:\t|: \d+ :)"
    rf"|(?:trce|dbug|fail|crit){_GAP}:|(?s:.)(?:info|warn){_GAP}: \S+[.\[]"
)
_CRASHES = (
    r"(?i)killed(?:\W|\\[nr])*(?:$|\")|core dumped|: line \d+: |most recent call last|exception in thread"
    r"|(?:\.[cm]?[jt]s|node:[\w/]+|\[eval\]|\[stdin\]):\d|\", line \d"
)
_SEVERE = "(?:warn|warning|error|fatal|critical)"
_CELERY_AND_NLOG = rf"(?i:(?:: |\[){_SEVERE}\\*/|\| ?{_SEVERE} *\|)"  # JSON may escape the slash
_SINCE_4 = f"{_COLOURS}|{_CELERY_AND_NLOG}"

# A version without an entry, such as that of a later release, may differ on any message.
CHANGES_SINCE = {
    0: LevelChanges(may_state, f"{_WRAPPERS_AND_NUMBERS}|{_ACCESS_LINES}|{_NEW_WORDS}|{_SINCE_4}|{_CRASHES}"),
    1: LevelChanges(is_level_or_severity, f"{_WRAPPERS_AND_NUMBERS}|{_SINCE_4}|{_CRASHES}"),
    2: LevelChanges(lambda _name: False, f"{_SINCE_4}|{_CRASHES}"),
    3: LevelChanges(lambda _name: False, f"{_SINCE_4}|{_CRASHES}"),
    4: LevelChanges(lambda _name: False, _SINCE_4),
}
