"""Identifies a marked kind of message by a hash, so that a stored mark contains no text from the log.

A list may show "user ann left" today, and merge it into the template "user <*> left" tomorrow. So a mark on a template
also stores the positions of its wildcards. Any other kind is masked at these positions before its hash is compared.
"""

import hashlib
import re
from collections.abc import Collection, Iterable
from typing import NamedTuple

from common.query.error_tracking.http_requests import Request
from common.query.error_tracking.kind_details import covering_names
from common.query.error_tracking.wildcard_matching import ANY, ANY_PATH
from common.query.grouping.group_by_dimensions import VALUE_CHARACTERS
from common.query.reducers.message_templates import names_trouble
from common.query.values import masking_for_patterns
from common.query.values.text_normalisation import folded
from common.text.lazy_regex import lazy_regex

HASH_CHARACTERS = 32
VALUE_HASH_CHARACTERS = 12  # A mark may have hundreds of these, and they are compared only with each other.
WHOLE_PATH = -1  # the place of the wildcard in `GET /<*> 502`, which stands for any number of segments

_WORDS = lazy_regex(f"({re.escape(ANY)}|{masking_for_patterns.SPELLED_WORD})")
_SEGMENTS = lazy_regex("([^ /]+)")


class KindWildcard(NamedTuple):
    """The index of a word that varies, and the length of its fixed end, which is 4 in `<*>.png`."""

    place: int
    suffix: int = 0


Wildcards = tuple[KindWildcard, ...]


class HashedKinds(NamedTuple):
    """A set of kinds and templates without their text: their hashes, and the different positions of their wildcards."""

    hashes: frozenset[str] = frozenset()
    wildcards: frozenset[Wildcards] = frozenset()

    @classmethod
    def of(cls, kinds: Collection[str]) -> "HashedKinds":
        return cls(frozenset(map(hash_of, kinds)), frozenset(map(wildcards_of, kinds)))

    def covers(self, kind: str) -> bool:
        """Check whether a kind is in the set, fits one of its templates, or is a part of such a kind."""
        return not self.hashes.isdisjoint(covering_hashes(kind, self.wildcards))


def covering_hashes(kind: str, known_wildcards: Iterable[Wildcards]) -> set[str]:
    """Return the hashes of the names that cover a kind, and of the templates with these wildcards that they fit."""
    names = covering_names(kind)
    return {hash_of(masked_kind(name, wildcards)) for wildcards in known_wildcards for name in names}


def fits_itself(kind: str, template: str) -> bool:
    """Check whether a kind equals or fits a template, as opposed to being a part of one that does."""
    return masked_kind(kind, wildcards_of(template)).casefold() == template.casefold()


def value_hash_of(value: str) -> str:
    """The hash of a value such as a release or a route. It ignores case, and truncates as a rule's group does."""
    return hashlib.sha256(folded(value[:VALUE_CHARACTERS]).encode()).hexdigest()[:VALUE_HASH_CHARACTERS]


def hash_of(kind: str) -> str:
    """The hash of a value of `@record(kind)`. Like a filter, it ignores case."""
    return hashlib.sha256(kind.casefold().encode()).hexdigest()[:HASH_CHARACTERS]


def wildcards_of(kind: str) -> Wildcards:
    """Return the positions of the `<*>` wildcards in a kind, counted in words, or in path segments for a request.

    "user <*> left" has one at position 1. Each also has the length of the fixed text after it, 4 in `<*>.png`. In `GET
    /<*> 502`, the wildcard stands for a whole path of any depth, and gets the position WHOLE_PATH.
    """
    request = Request.parse(kind)
    words = (_SEGMENTS if request else _WORDS).split(kind)[1::2]
    wildcards = [KindWildcard(place, len(word) - len(ANY)) for place, word in enumerate(words) if word.startswith(ANY)]
    if request and request.path == ANY_PATH:
        wildcards[-1] = KindWildcard(WHOLE_PATH)
    return tuple(wildcards)


def masked_kind(kind: str, wildcards: Wildcards, *, keeps_trouble: bool = True) -> str:
    """Replace the words of a kind at the given positions by `<*>`, so that it can be compared with a template.

    For example, "user ann left" with a wildcard at position 1 becomes "user <*> left". A word that names trouble, such
    as "failed", is not replaced, because it makes a different kind. Without `keeps_trouble` it is, as in a filter.
    """
    if not wildcards:
        return kind
    request = Request.parse(kind)

    # A template such as `GET /<*> 502` covers paths of any depth, so replace the whole path.
    if request and wildcards[-1].place == WHOLE_PATH:
        kind = request._replace(path=ANY_PATH).kind
    pieces = (_SEGMENTS if request else _WORDS).split(kind)  # Separators and words alternate.
    for place, suffix in wildcards:
        index = 2 * place + 1
        if place == WHOLE_PATH or index >= len(pieces):
            continue
        word = pieces[index]
        if request or not (keeps_trouble and names_trouble(word)):
            # Keep the last `suffix` characters, so that "logo.png" becomes "<*>.png".
            pieces[index] = ANY + word[len(word) - suffix :]
    return "".join(pieces)
