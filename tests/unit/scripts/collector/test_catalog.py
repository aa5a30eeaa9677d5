"""Tests of what scripts.client.collector.catalog keeps."""

from scripts.client.collector import catalog
from scripts.client.collector.streams import Gap, Mark, Stream
from tests.unit.scripts.collector.fakes import MemoryState


def test_a_stream_is_the_same_after_a_restart():
    stream = Stream(
        "/a.log", 0, "head", 7, marks=[Mark(0, 4, 9)], gap=Gap(0, 9, "gone", may_be_longer=True), is_frozen=True
    )
    catalog.Catalog(state := MemoryState()).save(stream)
    assert vars(stream) == vars(catalog.Catalog(state.restarted()).get(stream.id))


def test_finished_streams_are_forgotten_first_then_the_oldest_and_never_those_in_use(monkeypatch):
    monkeypatch.setattr(catalog, "MAX_GONE", 1)
    streams = catalog.Catalog(state := MemoryState())
    cases = {
        "newer": {"gone_at": 3},
        "older": {"gone_at": 2},
        "finished": {"gone_at": 4, "is_finished": True},
        "open": {},
        "unreported": {"gone_at": 1, "gap": Gap(0, 1, "gone")},
        "needed": {"gone_at": 1},
    }
    for name, values in cases.items():
        streams.save(Stream(name, 0, name, 0, id=name, **values))
    streams.forget_oldest(needed={streams.get("needed")})
    assert {"newer", "open", "unreported", "needed"} == {stream.id for stream in catalog.Catalog(state.restarted())}
    assert "context older" not in state.values
