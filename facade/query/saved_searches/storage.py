"""Defines the table of saved searches in their internal topic."""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from common.client.replicated_objects import ObjectKind
from common.query.migrations.earlier_grammar import with_quoted_numbers
from common.query.protocol.saved_searches import TOPIC, SearchEntry


class StoredSearches(ObjectKind[SearchEntry]):
    """Converts a search in an earlier grammar when it is read, so that it keeps its meaning. The stored text stays."""

    def decode(self, texts: Iterable[str]) -> Iterator[tuple[SearchEntry, str]]:
        """Yield each entry among the texts, in today's form, together with its stored text."""
        for entry, text in super().decode(texts):
            search = entry.search
            if search and not search.has_current_grammar:
                yield replace(entry, search=replace(search, query=with_quoted_numbers(search.query))), text
            else:
                yield entry, text


SEARCHES = StoredSearches(TOPIC, SearchEntry, is_tombstone=lambda entry: entry.search is None)
