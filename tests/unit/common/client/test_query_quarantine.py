"""Tests of common.client.query_quarantine: which queries are held back."""

from common.client.query_quarantine import Quarantine
from common.protocol.requests_and_replies import Ping, Read
from common.protocol.search import Search
from common.query.protocol.summary_requests import Count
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


def test_a_deadly_count_holds_back_no_count_by_other_fields_and_no_ping():
    quarantine = Quarantine(ManualClock())
    quarantine.note_deaths(Count(step_ms=1_000, group=("user",)), ["a", "b"])
    assert quarantine.refusal(Count(step_ms=1_000, group=("user",)))
    assert not quarantine.refusal(Count(step_ms=1_000, group=("host",)))
    assert not quarantine.refusal(Ping())
