"""Normalises texts for the search index: each number and hexadecimal id in a folded (lower-case) text becomes "0".

Logs have few distinct normalised texts, so a word is searched in those instead of in every message. A *hex string* is a
longest sequence of the characters 0-9 and a-f. Each one that has a digit is replaced, so "Retry 12 of blk_7f3a" becomes
"retry 0 of blk_0".

Many texts are normalised in two steps. `blanked` overwrites those hex strings without changing their lengths, and
`of_blanked` then shortens each to "0". Masks are integers with one bit for each byte; see `character_class_masks`.
"""

import re
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
import re2

from common.formats import ansi_colours
from common.query.arrow import strings
from nodes.storage.segments.index.character_class_masks import GAP, ByteMasks, array_of, bytes_of

SEPARATOR = b"\xff"  # between the normalised texts of a list; UTF-8 does not have this byte

_REPLACED = "[a-f]*[0-9][0-9a-f]*"
_LETTERS = "abcdef"
_GAP = f"(?:[0a-f]|{ansi_colours.CODE_IN_NORMALISED_TEXT})*"
_GAPPED_CHARACTERS = 24  # `among_colours` looks for so many characters of a word. More would rule out little more.
_BLANK = b"\xff"  # In a blanked text, this stands for each byte that a normalised text replaces.


class WordForms(NamedTuple):
    """How a word appears in normalised texts.

    Attributes:
        variants: the normalised form of each text that contains the word contains one of these.
        core: what all variants contain.
        is_literal: the word has no digit, so a normalised text that contains it belongs only to texts that do.
    """

    variants: tuple[bytes, ...]
    core: bytes
    is_literal: bool

    def may_be_in(self, normalised: bytes) -> bool:
        """Return False if the joined normalised texts rule out that any of their texts contains the word."""
        return self.core in normalised and any(variant in normalised for variant in self.variants)


def forms_of(word: str) -> WordForms:
    """Return the ways in which a lower-case search word can appear in a normalised text.

    Normalising replaces each string of 0-9 and a-f that has a digit by "0". Letters from a to f at the ends of the word
    may belong to such a string in the message, so there may be several forms. "failed" can appear as "failed", but also
    as "0iled" (from "7failed"), "fail0" or "0il0". Their common *core* is "il".
    """
    # Normalise the word. Its core is what remains without the letters a to f at both ends.
    normalised_text = re.sub(f"(?<![a-f]){_REPLACED}", "0", word)
    core = normalised_text.strip(_LETTERS)
    if normalised_text and not core:
        variants = [normalised_text, "0"]  # A word such as "face" may lie wholly inside an id.
    else:
        # Each end that has such letters either keeps them, or has become "0".
        leading = normalised_text[: len(normalised_text) - len(normalised_text.lstrip(_LETTERS))]
        trailing = normalised_text[len(normalised_text.rstrip(_LETTERS)) :]
        prefixes = (leading, "0") if leading else ("",)
        suffixes = (trailing, "0") if trailing else ("",)
        variants = [start + core + end for start in prefixes for end in suffixes]
    return WordForms(
        tuple(dict.fromkeys(map(str.encode, variants))), core.encode(), is_literal="0" not in normalised_text
    )


def among_colours(word: str) -> str:
    """Return an RE2 expression for the normalised texts that may contain a word once colour codes are removed.

    Colour codes may divide a hex string, so only the word's other characters are looked for. For "timeout", these are
    t, i, m, o, u, t, with any colour codes and remains of hex strings between them. A word that is not ASCII gives the
    empty expression, which matches every text.
    """
    kept = re.sub("[0-9a-f]", "", word)[:_GAPPED_CHARACTERS] if word.isascii() else ""
    return _GAP.join(map(re2.escape, kept))


def normalise(folded: pa.Array) -> pa.Array:
    """Return the normalised texts of some folded texts without nulls, as a dictionary array."""
    return of_blanked(blanked(ByteMasks(folded)))


def blanked(masks: ByteMasks) -> pa.Array:
    """Return the texts with _BLANK in place of each byte of a number or an id, as a dictionary array.

    With _ for a blank, "retry 12 of 7f3" becomes "retry __ of ___". Few of these are distinct, so `of_blanked` has few
    texts to shorten.
    """
    # `qwords` are the texts' bytes as 64-bit words. _BLANK has all bits set, so an OR overwrites the flagged bytes.
    qwords = pc.bit_wise_or(masks.qwords, masks.expanded(_replaced_bytes(masks)))

    # The lengths have not changed, so the new array shares the offsets of the texts. It has no nulls.
    offsets = masks.texts.buffers()[1]
    buffers = [None, offsets, qwords.buffers()[1]]
    return pa.Array.from_buffers(pa.binary(), len(masks.texts), buffers).dictionary_encode()


def of_blanked(texts: pa.Array) -> pa.Array:
    """Finish normalising a result of `blanked`, and return a dictionary array.

    There, each byte of a number or an id is overwritten with a blank. Here each run of blanks becomes one "0". With _
    for a blank, "retry __ of ___" becomes "retry 0 of 0".
    """
    if not len(texts):
        return pa.array([], pa.string()).dictionary_encode()
    data = array_of(strings.content(texts.dictionary), pa.uint8())
    is_not_blank = pc.not_equal(data, pa.scalar(ord(_BLANK), pa.uint8()))
    # Work on the joined bytes of the distinct texts, each of which begins with the byte GAP. Drop each blank that
    # follows a blank, and the very first GAP, so that splitting at the others gives the texts.
    kept = data[1:].filter(pc.or_(is_not_blank[1:], is_not_blank[:-1]))
    normalised = bytes_of(kept).replace(_BLANK, b"0").split(GAP)

    # Texts that differed only in the length of a number are now equal, so encode them again.
    return pa.array(normalised, pa.binary()).view(pa.string()).dictionary_encode().take(texts.indices)


def joined(normalised: pa.Array) -> bytes:
    """Serialise normalised texts for the index, by joining them with SEPARATOR into one byte string."""
    # Arrow joins only the items of a list, so wrap all texts in a single list.
    one_list = pa.ListArray.from_arrays([0, len(normalised)], normalised.cast(pa.binary()))
    return bytes(pc.binary_join(one_list, SEPARATOR)[0].as_py())


def is_among(normalised_text: bytes, normalised: bytes) -> bool:
    """Return True if `normalised_text` is a whole item of `normalised`, which is a result of `joined`."""
    return SEPARATOR + normalised_text + SEPARATOR in SEPARATOR + normalised + SEPARATOR


def split(normalised: bytes) -> pa.Array:
    """Split a result of `joined` into its normalised texts again. It must have had at least one."""
    return pa.array(normalised.split(SEPARATOR), pa.binary()).view(pa.string())


def _replaced_bytes(masks: ByteMasks) -> int:
    """Return the mask of the bytes that normalising replaces: each whole string of 0-9 and a-f that contains a digit.

    A mask is an integer with one bit for each byte of the texts. In "x ab7c face", this flags the four bytes "ab7c".
    """
    hex_digits, digits = masks.hex_digits, masks.digits
    # First flag each string from its first digit to its end ("7c"). Adding that digit's bit to the string's run of
    # 1-bits sends a carry to its end, and the XOR finds the bits that this has changed.
    replaced = digits | (hex_digits & ((hex_digits + digits) ^ hex_digits))
    # Then add the letters before the first digit ("ab"), which no carry reaches. `reachable` flags the letters that are
    # `step` bytes before a byte of the same string. Doubling `step` covers a long run in few rounds.
    step, reachable = 1, hex_digits ^ replaced
    while preceding := (replaced >> step) & reachable:
        replaced |= preceding
        reachable &= reachable >> step
        step *= 2
    return replaced
