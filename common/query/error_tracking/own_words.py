"""Keeps a program's own words in the kind of an exception that has no stack trace.

In `cannot charge the card: TimeoutError: no reply`, what precedes the exception's name is the only sign of its place.
The form of these *words* is the detail `Logged as`, which is followed by the `Host` if only the whole text names one.
Both come after all other details, so the kind without them is an ancestor, and a mark on that covers them.

In a key, the words follow the quote, which may be empty. A process that knows no words drops them with the quote, and
so sees the kind that it would compute itself.
"""

import itertools
from collections import defaultdict
from collections.abc import Iterable, Iterator

from common.query.error_tracking import kind_details
from common.query.error_tracking.exception_dimensions import AROUND_QUOTE, BEFORE_SIGNATURE, FORM_PLACE
from common.query.values import masking_for_patterns
from common.text.lazy_regex import lazy_regex

MOST_WORDS = 32  # Words are counted, because a cut after some characters would move with the length of a name.
MOST_CHARACTERS = 300
OPENING_WORDS = 8  # Events are looked up by so many of their first words, because a copy's last ones may be cut off.
PREFIX_ENDS = " :|]"  # A logger's prefix ends with one of these.
AFTER_MESSAGE = " \x1e "  # joins the form of an exception's message and the words, while they are merged

_LEVEL = "trace|debug|info|notice|warn(?:ing)?|err(?:or)?|severe|crit(?:ical)?|fatal"
_TIME_AND_LEVEL = lazy_regex(rf"^(?:(?:[^\w :|]|0|(?:level=)?(?:{_LEVEL})\b)*+(?:[ :|]++|$))++")
_BEFORE_NAME = " :;,.=-|([{<'\"`*"
_TYPE_WITHOUT_FRAME = lazy_regex(rf"[^ \[]+?(?:{FORM_PLACE}|: | \(|; |$)")


def shortened(form: str) -> str:
    """Reduce the form of what precedes an exception to the words. A time and a level alone give ""."""
    pieces = masking_for_patterns.split(_TIME_AND_LEVEL.sub("", form))
    return "".join(pieces[: 2 * MOST_WORDS])[:MOST_CHARACTERS].rstrip(_BEFORE_NAME)


def split(key: str) -> tuple[str, str]:
    """Return a key without its quote and its words, and the words with their host, which are "" if it has none."""
    whole, _, rest = key.partition(AROUND_QUOTE)
    return whole, rest.partition(AROUND_QUOTE)[2]


def appended(key: str, words: str) -> str:
    """The inverse of `split`."""
    return f"{key}{AROUND_QUOTE}{AROUND_QUOTE}{words}" if words else key


def may_have_words(key: str) -> bool:
    """True for the key of an exception without a frame."""
    return bool(_TYPE_WITHOUT_FRAME.match(split(key)[0].partition(BEFORE_SIGNATURE)[2]))


def form_and_signature(key: str) -> tuple[str, str]:
    """Divide a key into what may merge with similar forms, including the words, and what must match exactly."""
    whole, words = split(key)
    form, _, signature = whole.partition(BEFORE_SIGNATURE)
    return form + AFTER_MESSAGE + words if words else form, signature


def key_from(form: str, signature: str) -> str:
    """The inverse of `form_and_signature`, also for a template of forms."""
    if not signature:
        return form
    message, _, words = form.partition(AFTER_MESSAGE)
    return appended(message + BEFORE_SIGNATURE + signature, words)


def endings(text: str) -> Iterator[str]:
    """Yield a text, and then what remains of it after each possible prefix of a logger."""
    yield text
    yield from (text[index + 1 :] for index, character in enumerate(text) if character in PREFIX_ENDS)


class EventsByWords:
    """Finds the events that have the same exception as a logged line, although their words may differ."""

    def __init__(self, event_keys: Iterable[str]) -> None:
        self._keys = defaultdict[str, defaultdict[str, list[str]]](lambda: defaultdict(list))
        for key in event_keys:
            whole, words = split(key)
            self._keys[whole][_opening(words)].append(key)

    def fitting(self, line_key: str) -> list[str] | None:
        """Return the keys of the events that a line may be a copy of, or None if no event has its exception.

        Events with the line's own words fit best. The line may have a logger's prefix before them. Failing that, the
        event or the line must have no words.
        """
        whole, words = split(line_key)
        if not (by_opening := self._keys.get(whole)):
            return None
        if not words:
            return by_opening.get("") or [*itertools.chain.from_iterable(by_opening.values())]
        for ending in filter(None, endings(words)):
            form, host = kind_details.split(ending)
            keys = by_opening.get(_opening(ending), ()) if form else ()
            if keys := [key for key in keys if split(key)[1].startswith(form) and key.endswith(host)]:
                return keys
        return by_opening.get("", [])


def _opening(words: str) -> str:
    return "".join(masking_for_patterns.split(kind_details.split(words)[0])[: 2 * OPENING_WORDS])
