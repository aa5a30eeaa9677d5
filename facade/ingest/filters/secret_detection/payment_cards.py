"""Finds the numbers of payment cards.

One number in ten has a valid check digit by chance, and many order numbers and ids have sixteen digits. So a number
must also be grouped as on a card, or appear near a word such as "card". After a name such as `order`, it is kept.
"""

from collections.abc import Iterator

from common.text.lazy_regex import lazy_regex
from facade.ingest.filters.secret_detection.name_value_secrets import name_before
from facade.ingest.filters.secret_search import Edit

CONTEXT_CHARACTERS = 60  # A word about cards counts within this distance from the number.

_GAP = "(?:[ +-]|%20)"
CLUE = (
    r"(?:^|[^\w.-]|\\[nt]|%[0-9A-Fa-f]{2}|\dm)"  # It may follow an escape or a colour code.
    rf"(?:[2-6]\d{{15}}|3\d{{13,14}}|[2-6]\d{{3}}{_GAP}(?:\d{{4}}{_GAP}\d{{4}}|\d{{6}}){_GAP}\d{{4,5}})\b"
)

_NUMBER = lazy_regex(
    r"(?<![\w.+/-])(?<!\d )"
    r"(?:[2-6]\d{13,15}|[2-6]\d{3}(?P<gap>[ -])(?:\d{4}(?P=gap)\d{4}(?P=gap)\d{4}|\d{6}(?P=gap)\d{4,5}))"
    r"(?![\w-]|\.\d)"
)
# Visa, Mastercard, Discover, UnionPay and JCB have 16 digits, American Express 15, and Diners Club 14.
_ISSUER_PREFIX_AND_LENGTH = lazy_regex(r"(?:4\d|5[1-5]|2[2-7]|6[0245]|35)\d{14}\Z|3[47]\d{13}\Z|3[068]\d{12}\Z")
_CARD_NAME = lazy_regex(
    r"(?i)(?:(?<!gift.)(?<!gift)(?<!loyalty.)(?<!sim.)card|(?<![a-z])(?:cc|pan|visa|amex))"
    r"[ _.-]?(?:number|num|no|nr)?(?:_\d++|_extracted)?\W++\Z"
)
_FURTHER_GROUP = lazy_regex(r" \d{4}\b")  # It makes the number a part of a longer one, or is the card's expiry date.
_ABOUT_CARDS = lazy_regex(
    r"(?i)card|visa\b|amex|\bcc\b|\bpan\b|cv[vc]|\bexp|payment|charg|declin|checkout|billing|paid"
)
# The words that may come between a word about cards and the number. Any other word labels it as something else.
_LINKING_WORD = lazy_regex(
    r"(?i)(?:number|num|for|with|using|on|of|from|is|was|declined|rejected|charging|charged"
    r"|(?:in)?valid|(?:pre|un)?paid)?\Z"
)
_NAME_OF_OTHER_NUMBER = lazy_regex(
    r"(?i)(?<![a-z])(?:order|invoice|tracking|account|serial|ticket|ref|reference|transaction|loyalty|gift|sim)"
    r"[ _.-]?(?:number|num|no|nr|id|card)?\W*+\Z"
)


def cards_in(text: str, field_name: str) -> Iterator[Edit]:
    """Yield an edit that masks each payment card number in a text. `field_name` may be ""."""
    for number in _NUMBER.finditer(text):
        digits = number[0].replace(" ", "").replace("-", "")

        if not _ISSUER_PREFIX_AND_LENGTH.match(digits) or not _has_check_digit(digits):
            continue
        start, end = number.span()

        # If the number begins a field's value, the field's name serves as the text before it.
        before = text[max(start - CONTEXT_CHARACTERS, 0) : start] if start else f"{field_name[-CONTEXT_CHARACTERS:]} "
        if _context_suggests_card(before, text[end : end + CONTEXT_CHARACTERS], is_grouped=bool(number["gap"])):
            yield Edit(start, end, origin=start)


def _context_suggests_card(before: str, after: str, *, is_grouped: bool) -> bool:
    """Decide from the surrounding text whether a number with a valid check digit is a card number.

    `is_grouped` says that the digits are written as on a card, like `4111 1111 1111 1111`.
    """
    # After a name such as `card_number=` it is a card number. After one such as `order`, or before a further group of
    # digits, it is not.
    if _CARD_NAME.search(before):
        return True
    if _NAME_OF_OTHER_NUMBER.search(before) or _FURTHER_GROUP.match(after):
        return False

    # Otherwise look at the word before the number. If there is none, or a neutral one such as `with`, a nearby word
    # such as `payment` is enough. Any other word labels the number, which must then be grouped and not be an id.
    word_before = name_before(before, len(before))
    is_about_cards = bool(_ABOUT_CARDS.search(before) or _ABOUT_CARDS.search(after))
    if _LINKING_WORD.match(word_before):
        return is_grouped or is_about_cards
    return is_grouped and not word_before.lower().endswith("id")


def _has_check_digit(digits: str) -> bool:
    """Check that a number ends with a valid check digit, by the Luhn algorithm that payment cards use.

    Every second digit from the right is doubled, and a two-digit result counts as the sum of its digits (7 gives 14,
    which counts as 5). The total of all digits must be a multiple of 10.
    """
    plain_sum = sum(map(int, digits[-1::-2]))
    doubled_sum = sum(sum(divmod(2 * int(digit), 10)) for digit in digits[-2::-2])
    return (plain_sum + doubled_sum) % 10 == 0
