"""Merges similar messages into templates, such as "user ann left" and "user bob left" into "user <*> left".

A *form* is a message text in which VALUE stands for each number, id or path. A *template* is a form in which ANY_WORD
also stands for the words that vary. A *place* is the index of a word within a form.

Forms with the same punctuation are divided by the word that varies least, again and again, until each group differs
only in a few words that vary much. Any two templates differ in a word at which they were divided, so no form fits both.
"""

import math
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from common.query.error_tracking.exceptions.stable_message_parts import TROUBLE
from common.query.levels.log_levels import LEVELS, WARN
from common.query.values.masking_for_patterns import ANY_WORD, VALUE, split

FEWEST_VALUES = 4  # A place counts as variable if it has at least this many different words.
FIXED_SHARE = 0.6  # At least this share of a template's words, not counting its values, must not vary.
TROUBLE_SHARE = 0.1  # A place is not variable if a larger share of its words are such as "failed".
OPEN_VALUES = 10  # If this many earlier forms fit a template, a further one is expected, and is not reported as new.
USUAL_GROWTH = 2  # It is reported anyway if it is more than this many times as frequent as each of the earlier ones.

Paced = Callable[[Iterable[Any]], Iterable[Any]]  # lets other work run between items
Merge = Callable[[Iterable[str], Paced], Iterator[tuple[str, list[str]]]]  # works like `merged`

_TROUBLE = re.compile(TROUBLE)


class Seen(NamedTuple):
    """The number of messages with a form, and their highest level as an index of LEVELS, or -1."""

    messages: int
    level: int


class _Variation(NamedTuple):
    """How the words at one place differ among some forms. The order of the attributes is that of sorting."""

    is_variable: bool
    different_words: int


def names_trouble(text: str) -> bool:
    """True if a folded text has a word such as "failed"."""
    return bool(_TROUBLE.search(text))


def adds_trouble(form: str, template: str) -> bool:
    """True if a form has a word such as "failed" where its template varies."""
    return names_trouble(form) and any(map(names_trouble, set(split(form)) - set(split(template))))


def punctuation(form: str) -> str:
    """A form without its words. Only forms with the same punctuation are merged."""
    return "w".join(split(form)[::2])


def merged(
    forms: Iterable[str],
    paced: Paced = iter,
    *,
    fewest: int = FEWEST_VALUES,
    fixed_share: float = FIXED_SHARE,
    plenty: float = math.inf,
) -> Iterator[tuple[str, list[str]]]:
    """Merge similar forms (messages with masked values) into templates, and yield each with the forms that fit it.

    "user ann left", "user bob left" and more such forms give "user <*> left". A *place* is the index of a word in a
    form. A form that merges with no other is its own template.

    Args:
        forms: they must be distinct. Their order does not change the result.
        paced: wraps each long loop.
        fewest: a place counts as variable if it has at least this many different words.
        fixed_share: at least this share of a template's words must not vary.
        plenty: that share is not required if each varying place has at least this many different words.
    """
    by_punctuation = defaultdict(list)
    for form in paced(forms):
        by_punctuation[punctuation(form)].append(form)
    for similar in paced(by_punctuation.values()):
        words = {form: split(form)[1::2] for form in paced(similar)}  # `split` alternates separators and words.
        all_places = list(range(len(words[similar[0]])))
        pending = [(similar, all_places)]  # Groups of forms, each with the places at which its forms may differ.
        while pending:
            group, places = pending.pop()
            if len(group) < fewest:
                yield from ((form, [form]) for form in group)
                continue

            varying = _varying_places([words[form] for form in group], paced(places), fewest)
            # The group becomes one template if enough real words stay fixed, and each differing place is variable.
            example = group[0]
            fixed_words = sum(word != VALUE for place, word in enumerate(words[example]) if place not in varying)
            has_enough_fixed = fixed_words >= fixed_share * (fixed_words + len(varying))
            has_plenty = all(variation.different_words >= plenty for variation in varying.values())
            if (has_enough_fixed or has_plenty) and all(variation.is_variable for variation in varying.values()):
                yield _with_wildcards(example, varying), group
                continue

            # One template would be too general. Divide the group at the place that most likely tells kinds of
            # messages apart: preferably one that is not variable, and then the one with the fewest words.
            divider = min(varying, key=varying.__getitem__)
            by_word = defaultdict(list)
            for form in paced(group):
                by_word[words[form][divider]].append(form)
            pending += [(subgroup, list(varying)) for subgroup in by_word.values()]


def _varying_places(
    words_by_message: list[list[str]], positions: Iterable[int], min_distinct: int
) -> dict[int, _Variation]:
    """Compare some messages word by word, and return how much they vary at each position where they differ.

    "user ann left" and "user bob left" differ at position 1, with two different words. A position counts as variable
    data, such as a name, only if it has at least `min_distinct` different words.
    """
    varying = {}
    for position in positions:
        different_words = {words[position] for words in words_by_message}
        if len(different_words) > 1:
            varying[position] = _Variation(_is_variable(different_words, min_distinct), len(different_words))
    return varying


def _with_wildcards(message: str, positions: Iterable[int]) -> str:
    """Replace the words at these `positions` by the wildcard ANY_WORD, which users see as `<*>`.

    With the position 1, "user ann left" becomes the template that is shown as "user <*> left".
    """
    pieces = split(message)  # Separators and words alternate, so the words have the odd indexes.
    for position in positions:
        pieces[2 * position + 1] = ANY_WORD
    return "".join(pieces)


def _is_variable(words: set[str], fewest: int) -> bool:
    """True if the different words at one place look like names or other data, and not like kinds of messages."""
    if len(words) < fewest:
        return False
    return len(words) > 1_000 or sum(map(names_trouble, words)) <= TROUBLE_SHARE * len(words)  # noqa: PLR2004


def new_among(
    recent: Mapping[str, Seen], earlier: Mapping[str, Seen], paced: Paced = iter, merge: Merge = merged
) -> Iterator[tuple[str, list[str]]]:
    """Yield a template for each new kind of message among the `recent` forms, with all recent forms that fit it.

    A *form* is a message with its values masked, and a template such as "user <*> left" merges similar forms. If an
    earlier form fits the same template, an unseen one is usually just a further name, and not new. It is new if that
    word has rarely varied, if it is more severe or far more frequent than the earlier ones, or if the word is alarming,
    like "failed".
    """
    all_forms = [*recent, *(form for form in earlier if form not in recent)]
    for template, members in merge(all_forms, paced):
        seen_earlier = [earlier[form] for form in members if form in earlier]
        if not seen_earlier:
            yield template, members
            continue

        # The template is known, so its unseen forms are judged one by one.
        highest_level = max(seen.level for seen in seen_earlier)
        most_messages = max(seen.messages for seen in seen_earlier)
        is_trouble = highest_level >= LEVELS.index(WARN) or names_trouble(template)
        expects_further_words = len(seen_earlier) >= OPEN_VALUES
        if expects_further_words and is_trouble:
            # A new word in an error matters more. It is expected only if some earlier word occurred just once.
            expects_further_words = any(seen.messages == 1 for seen in seen_earlier)
        for form in paced(form for form in members if form not in earlier):
            is_usual = recent[form].level <= highest_level and recent[form].messages <= USUAL_GROWTH * most_messages
            if not (expects_further_words and is_usual) or adds_trouble(form, template):
                yield form, [form]
