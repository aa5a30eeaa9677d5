"""Tests of common.client.quarantine: which queries are held back."""

from common.client.quarantine import Quarantine
from common.protocol.messages import Read
from common.protocol.search import Search
from tests.support.waiting import ManualClock


def search_for(word, **options):
    return Read(after="", limit=1, search=Search(tree=f'["word","{word}"]'), **options)


def test_each_deadly_query_is_refused_in_its_own_topics_only():
    quarantine = Quarantine(ManualClock())
    for word in ("first", "second"):
        quarantine.note_deaths(search_for(word), ["a", "b"])
    assert quarantine.refusal(search_for("first"))
    assert quarantine.refusal(search_for("second"))
    assert not quarantine.refusal(search_for("third"))
    assert not quarantine.refusal(search_for("first", topics=("audit",)))


def test_a_read_without_a_search_is_never_refused():
    quarantine, read = Quarantine(ManualClock()), Read(after="", limit=1)
    quarantine.note_deaths(read, ["a", "b"])
    assert not quarantine.refusal(read)
