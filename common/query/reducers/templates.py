"""Merges similar forms into templates, such as "user ann left" and "user bob left" into "user <*> left". Pure.

Forms with the same punctuation are divided by the word that varies least, again and again, until the rest differs only
in a few words that vary much. Any two templates differ in a word at which they were divided, so no form fits both.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from common.query.levels import LEVELS, WARN
from common.query.masking import ANY_WORD, VALUE, split

FEWEST_VALUES = 4  # different words at one place from which it counts as variable
FIXED_SHARE = 0.6  # of the words of a template, besides its values, do not vary
TROUBLE_SHARE = 0.1  # a place at which more of the words name trouble tells kinds of messages apart
OPEN_VALUES = 10  # different words at one place from which another one is no news
USUAL_GROWTH = 2  # another word is news anyway if it is so many times as frequent as any similar one

Paced = Callable[[Iterable[Any]], Iterable[Any]]  # lets other work run between items

_TROUBLE = re.compile(
    "error|exception|fail|fatal|panic|warn|refus|denied|reject|time[d_-]*out|invalid|corrupt|abort|crash|deadlock"
    "|unavailable|unreachable|exhaust|exceed|overflow|expired|missing|mismatch|forbidden|unauthori|killed|broken"
)


class Seen(NamedTuple):
    """The number of messages with a form, and their highest level as an index of LEVELS, or -1."""

    messages: int
    level: int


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
    forms: Iterable[str], paced: Paced = iter, *, fewest: int = FEWEST_VALUES, fixed_share: float = FIXED_SHARE
) -> Iterator[tuple[str, list[str]]]:
    """Templates, each with all of some different forms that fit it. Their order does not change the result.

    A place counts as variable if it has at least `fewest` different words. `fixed_share` of the words must not vary.
    """
    by_punctuation = defaultdict(list)
    for form in paced(forms):
        by_punctuation[punctuation(form)].append(form)
    for similar in paced(by_punctuation.values()):
        words = {form: split(form)[1::2] for form in paced(similar)}
        pending = [(similar, list(range(len(words[similar[0]]))))]
        while pending:
            group, places = pending.pop()
            if len(group) < fewest:
                yield from ((form, [form]) for form in group)
                continue
            columns = ((place, {words[form][place] for form in group}) for place in paced(places))
            varying = {place: (len(seen), _is_variable(seen, fewest)) for place, seen in columns if len(seen) > 1}
            fixed = sum(word != VALUE for place, word in enumerate(words[group[0]]) if place not in varying)
            if all(is_variable for _, is_variable in varying.values()) and fixed >= fixed_share * (
                fixed + len(varying)
            ):
                pieces = split(group[0])
                for place in varying:
                    pieces[2 * place + 1] = ANY_WORD
                yield "".join(pieces), group
                continue
            divider, parts = min(varying, key=lambda place: varying[place][::-1]), defaultdict(list)
            for form in paced(group):
                parts[words[form][divider]].append(form)
            pending += [(part, list(varying)) for part in parts.values()]


def _is_variable(words: set[str], fewest: int) -> bool:
    if len(words) < fewest:
        return False
    return len(words) > 1_000 or sum(map(names_trouble, words)) <= TROUBLE_SHARE * len(words)  # noqa: PLR2004


def new_among(
    recent: Mapping[str, Seen], earlier: Mapping[str, Seen], paced: Paced = iter
) -> Iterator[tuple[str, list[str]]]:
    """Yield a template for each new kind among the `recent` forms, with all recent forms that fit it.

    No `earlier` form fits these templates. An unseen form is not new if it differs only in a word that often varies.
    """
    for template, members in merged([*recent, *(form for form in earlier if form not in recent)], paced):
        old = [earlier[form] for form in members if form in earlier]
        if not old:
            yield template, members
            continue
        level, most = max(seen.level for seen in old), max(seen.messages for seen in old)
        is_trouble = level >= LEVELS.index(WARN) or names_trouble(template)
        # Words that occurred only once show that further ones are to be expected.
        is_open = len(old) >= OPEN_VALUES and (not is_trouble or any(seen.messages == 1 for seen in old))
        for form in paced(form for form in members if form not in earlier):
            is_usual = recent[form].level <= level and recent[form].messages <= USUAL_GROWTH * most
            if not (is_open and is_usual) or adds_trouble(form, template):
                yield form, [form]
