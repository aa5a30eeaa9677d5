"""The journal under its earlier name, for programs that search it directly. The product does not import this."""

from typing import Any, cast

from common.protocol.requests_and_replies import Page, Read
from common.protocol.search import NO_SEARCH, Search
from nodes.query.query_engine import Scanner
from nodes.storage import journal
from nodes.storage.value_types import EVERY_TOPIC, Matches


class SearchableJournal(journal.SqliteJournal):
    """A journal whose `read` also takes a search."""

    async def read(self, after: str, limit: int, *, wanted: Search = NO_SEARCH, **options: Any) -> Matches:
        if not wanted:
            return await super().read(after, limit, **options)
        options.setdefault("topics", EVERY_TOPIC)
        page = cast("Page", await Scanner(self).scan(Read(after=after, limit=limit, search=wanted, **options)))
        return Matches(list(page.entries), page.next)


SqliteJournal = SearchableJournal
