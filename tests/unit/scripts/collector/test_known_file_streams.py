"""Tests of what scripts.collector.known_file_streams keeps."""

from types import SimpleNamespace

from scripts.collector import known_file_streams
from scripts.collector.file_streams import Gap, RangeChecksum, Stream
from scripts.collector.plain_or_compressed_reader import FirstSample
from tests.unit.scripts.collector.fakes import MemoryState


def file_with(prefix, start=0):
    return SimpleNamespace(first_sample=lambda: FirstSample(start, b""), prefix=lambda: prefix)


def test_a_stream_is_the_same_after_a_restart():
    stream = Stream(
        "/a.log",
        0,
        "head",
        7,
        marks=[RangeChecksum(0, 4, 9)],
        gap=Gap(0, 9, "gone", may_be_longer=True),
        is_frozen=True,
        created_ns=5,
    )
    known_file_streams.Catalog(state := MemoryState()).save(stream)
    assert vars(stream) == vars(known_file_streams.Catalog(state.restarted()).get(stream.id))


def test_finished_streams_are_forgotten_first_then_the_oldest_and_never_those_in_use(monkeypatch):
    monkeypatch.setattr(known_file_streams, "MAX_GONE", 1)
    streams = known_file_streams.Catalog(state := MemoryState())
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
    assert {"newer", "open", "unreported", "needed"} == {
        stream.id for stream in known_file_streams.Catalog(state.restarted())
    }
    assert "context older" not in state.values


def test_a_forgotten_stream_is_found_neither_by_its_id_nor_by_its_content(monkeypatch):
    monkeypatch.setattr(known_file_streams, "MAX_GONE", 1)
    streams = known_file_streams.Catalog(MemoryState())
    for gone_at, name in enumerate(("older", "newer"), 1):
        streams.save(Stream(name, 0, "head", 0, id=name, gone_at=gone_at))
    streams.forget_oldest(needed=())
    assert streams.get("older") is None
    assert [streams.get("newer")] == streams.starting_like(file_with("head"))


def test_a_stream_is_found_once_by_its_latest_head_and_only_at_its_own_start():
    streams, stream = known_file_streams.Catalog(MemoryState()), Stream("a", 0, "he", 0)
    streams.save(stream)
    stream.head = "head"
    streams.save(stream)
    assert [stream] == streams.starting_like(file_with("header"))
    assert [] == streams.starting_like(file_with("help"))
    assert [] == streams.starting_like(file_with("head", start=4))
