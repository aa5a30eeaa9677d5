"""Finds a private key that some lines end inside, so that the collector can send all of it in one request.

The masks recognise the lines of a key only after its BEGIN line, and remember nothing between requests.
"""

from collections.abc import Sequence

from common.text.lazy_regex import lazy_regex
from facade.ingest.filters.secret_detection.patterns import KEY_START
from facade.ingest.filters.secret_detection.record_masker import KEY_GAP

# A longer key is not waited for. RSA with 16,384 bits takes 13 KB, or twice that in the log of a container.
OPEN_KEY_BYTES = 65_536
KEY_MARKER = "PRIVATE KEY"  # A cheap search for it rules out nearly all lines.

_LINE_END = r'(?:\s|\\[nr])*+(?:\Z|"[,}])'  # of a plain line, or of one in a JSON string
_BEGIN = lazy_regex(rf"{KEY_START.pattern}{_LINE_END}")
_BASE64 = lazy_regex(rf"(?<![A-Za-z\d+/])(?:[A-Za-z\d+/]{{40,}}+={{0,2}}|[A-Za-z\d+/]{{2,}}+={{1,2}}){_LINE_END}")


def open_key_start(texts: Sequence[str], most_other_lines: int = KEY_GAP) -> int | None:
    """Return the index of the text in which an unfinished private key begins, or None if the texts end outside a key.

    A text is a line or a record. A key is finished by its END line, or by over `most_other_lines` in a row that are no
    part of it.
    """
    other_lines = 0
    characters = 0
    for index in reversed(range(len(texts))):
        for line in reversed(texts[index].split("\n")):
            if _BEGIN.search(line):
                return index
            if _BASE64.search(line):
                other_lines = 0
            elif line.strip():
                other_lines += 1
            characters += len(line) + 1
            if "-----END " in line or other_lines > most_other_lines or characters > OPEN_KEY_BYTES:
                return None
    return None
