"""Records how the rules that derive levels have changed between versions, so that reads can correct stored levels.

A segment stores the level of each message, and the version of the rules that derived it. Deriving levels from texts is
slow, so a read does that again only for the messages on which that version and the present one may disagree.

A change of the rules needs a new RULES, an entry in CHANGES_SINCE for the old one, and a review of the other entries.
"""

from common.formats import level_words

RULES = 6  # the present version

# These patterns describe finished versions, so they do not follow the word lists of the present rules.
_COLOURS = r"\x1b|\\u0"  # also as JSON escapes them
_CRASHES = (
    r"(?i)killed(?:\W|\\[nr])*(?:$|\")|core dumped|: line \d+: |most recent call last|exception in thread"
    r"|(?:\.[cm]?[jt]s|node:[\w/]+|\[eval\]|\[stdin\]):\d|\", line \d"
)
_SEVERE = "(?:warn|warning|error|fatal|critical)"
_CELERY_AND_NLOG = rf"(?i:(?:: |\[){_SEVERE}\\*/|\| ?{_SEVERE} *\|)"  # JSON may escape the slash
_SINCE_4 = f"{_COLOURS}|{_CELERY_AND_NLOG}"

# Version 6 added the words of `level_words`. If that gains more, this pattern only matches more texts than it must.
_WORDS = level_words.any_of(level_words.ALL)
_LABELS = level_words.any_of(level_words.POSTGRESQL_DETAILS)
_RARE_WORDS = (
    rf"(?i:(?:^|[^a-z\s]|\d\s?[a-z]+|\x1b\S*|\\[a-z])\s*(?:{_WORDS})(?:[^a-z]|$)|(?:{_WORDS}|{_LABELS}) ?:  "
    rf"|(?:{level_words.any_of(level_words.ABBREVIATIONS)})(?:[^a-z]|$)|,(?:log|info|notice|warning|error|fatal|panic"
    r"|debug\d?),|\\u[0-9a-f])"
)
_SINCE_5 = rf"{_RARE_WORDS}|\r[^\n]|\\r(?:[^\\]|\\[^n])"  # It also reads what follows a bare carriage return.

# For a version, an RE2 pattern for the texts whose level may differ today. It also matches their normalised texts. Any
# other message has kept its level. Only a field with one of `log_level_from_fields.RARE_NAMES` may have changed it
# too, or the field that numbers the parts of a long entry. A version without an entry may differ on any message, so one
# that read other fields differently must have none.
CHANGES_SINCE = {3: f"{_SINCE_5}|{_SINCE_4}|(?:{_CRASHES})", 4: f"{_SINCE_5}|{_SINCE_4}", 5: _SINCE_5}
