"""Normalises texts and field values for comparison, and names the internal fields that records may have.

Searches compare *folded* texts. Case is ignored for all of Unicode, and so is whether a letter such as é is one
character or an e with an accent, as in file names on macOS.

A regular expression ignores case letter by letter. Unlike a word, it does not match `ß` by `ss`, or `İ` by `i`.
"""

import json
import re
import unicodedata

from common.formats.entry_parts import ENTRY, MOVED
from common.protocol.log_message import FieldValue

SPELLINGS = "threefold.numbers"  # the field of `common.query.records.original_number_spellings`
CLOCK_PREFIX = "${"  # begins a clock in a layout
LAYOUT, REMAINDER = (
    "threefold.layout",
    "threefold.remainder",
)  # the fields of `common.query.loki.restoring_pushed_lines`
SERVICE_NOTE, HOST_NOTE = (
    "threefold.service",
    "threefold.host",
)  # the fields of `common.query.records.service_and_host.NOTE_OF`
SERVICE_NAME_NOTE = "threefold.service_name"  # the same for LogQL's `service_name`, which has another rule
GUESS_END = "threefold.guess_end"  # follows the fields of a line format that has applied by itself
FAILED_UNIT = "systemd.failed_unit"  # names the unit in each error that its failure has left
CONTAINER_UNIT = "container "  # precedes a container's name in that field
BY_NAME = "name"  # the value of GUESS_END if formats were detected by the name of the source; otherwise that is empty
ZONE_NOTE = "threefold.zone_shift"  # flags a live line whose time seems to be read in the wrong zone
NOT_UTF8_NOTE = "threefold.not_utf8"  # flags a line that was not UTF-8, and whose sender has named no encoding
# Notes are fields that say how a record was sent. Words are not searched in them, and lists of fields omit them.
NOTES = frozenset(
    (
        SPELLINGS,
        LAYOUT,
        REMAINDER,
        SERVICE_NOTE,
        HOST_NOTE,
        SERVICE_NAME_NOTE,
        GUESS_END,
        ZONE_NOTE,
        ENTRY,
        MOVED,
        NOT_UTF8_NOTE,
    )
)
HIDDEN = NOTES - {SPELLINGS}  # responses never have these
RESERVED = HIDDEN - {NOT_UTF8_NOTE}  # Only parsing adds these, so it renames any that a record has before.
EXTRACTED = "_extracted"  # the suffix of a name that a label or a field has already


# Turkish pairs I with a dotless i, and i with a dotted capital, which folds to i and a combining dot. All are equal.
TURKISH_I = "[i\u0131]\u0307+|\u0131"


def composed(text: str) -> str:
    """The text in Unicode normalisation form C."""
    return text if text.isascii() else unicodedata.normalize("NFC", text)


def folded(text: str) -> str:
    """The form in which texts are compared; for ASCII, that is lower case."""
    if text.isascii():
        return text.lower()
    return composed(re.sub(TURKISH_I, "i", text.casefold()))  # in this order, because folding may decompose a letter


def as_text(value: FieldValue) -> str:
    """A field value as text; numbers and booleans are spelled as in JSON."""
    return value if isinstance(value, str) else json.dumps(value)
