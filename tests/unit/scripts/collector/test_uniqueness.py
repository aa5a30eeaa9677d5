"""What the content of one file says: scripts.collector.content_uniqueness, content and first_use."""

import gzip

import pytest

from scripts.collector import content_uniqueness
from scripts.collector.preexisting_lines import FirstUse
from tests.unit.scripts.collector.fakes import MemoryState

NEW_YEAR_S = 1_767_225_600  # 2026-01-01


@pytest.fixture
def opened(opened):
    """Makes an open file that was last written at NEW_YEAR_S."""
    return lambda data: opened("app.log", data if isinstance(data, bytes) else data.encode(), NEW_YEAR_S)


@pytest.mark.parametrize(
    ("line", "enough"),
    [
        ("10:00:0{} up\n", 8),
        ("10:00:00 up {}\n", 50),
        ("2020-01-01 10:00:00.10{} up\n", 2),
        ("2020-01-01 10:00:0{}.000 up\n", 8),
        ("2026-01-02 10:00:00.10{} up\n", 1),
        ("2026-13-01 10:00:00.10{} up\n", 8),
        ("160000000{}123 up\n", 2),
    ],
)
def test_a_log_is_unique_from_the_line_with_which_it_has_enough_times(opened, line, enough):
    lines = [line.format(number) for number in range(enough)]
    file = opened("".join(lines))
    assert content_uniqueness.is_unique(file, file.length())
    assert not content_uniqueness.is_unique(file, file.length() - len(lines[-1]))


@pytest.mark.parametrize(
    ("text", "is_distinctive"),
    [("up\n", False), ("10:00:00 up\n", True), ("x" * 1_024, True), ("ok\n" * 400, False)],
    ids=["short", "time", "long", "repeats"],
)
def test_content_is_distinctive_by_a_time_or_its_length_unless_it_repeats_itself(opened, text, is_distinctive):
    assert is_distinctive == content_uniqueness.has_distinctive_content(opened(text))


@pytest.mark.parametrize(
    ("data", "idle_s", "is_unfinished"),
    [
        (b"\x1f", 59, True),
        (b"\x1f", 60, False),
        (b"text", 0, False),
        (b"", 0, False),
        (gzip.compress(b"a"), 0.5, True),
        (gzip.compress(b"a"), 1, False),
        (gzip.compress(b"a")[:-4], 59, True),
    ],
    ids=range(7),
)
def test_an_archive_is_awaited_while_it_is_written_or_for_a_minute_while_it_ends_early(
    opened, data, idle_s, is_unfinished
):
    file = opened(data)
    file.written_s = 0.0
    assert is_unfinished == file.is_being_compressed(idle_s)


@pytest.mark.parametrize(
    ("data", "offset"),
    [
        pytest.param(b"a\nb\nunfinished", 4, id="lines"),
        pytest.param(b"ab\nunfinished", 3, id="odd length"),
        pytest.param(b"unfinished", 0, id="no line"),
        pytest.param("a\nb".encode("utf-16-le"), 4, id="UTF-16"),
        pytest.param("a\nb".encode("utf-16-be"), 4, id="UTF-16, big-endian"),
        pytest.param(b"a\n" + b"x" * 70_000, 70_002, id="giant line"),
        pytest.param(b"x" * 70_000 + b"\nunfinished", 70_001, id="after a giant line"),
    ],
)
def test_since_starts_after_the_last_whole_line_of_an_old_file(opened, data, offset):
    file = opened(data)
    file.birth_ns = 0
    assert offset == FirstUse(["*"], {"*": NEW_YEAR_S + 1}, MemoryState(), 0).first_offset(file)


def test_since_is_kept_from_the_first_use_of_each_pattern():
    FirstUse(["a", "b"], {"a": 1}, state := MemoryState(), 0)
    assert {"a": 1, "c": 2} == FirstUse(["a", "b", "c"], dict.fromkeys("abc", 2), state.restarted(), 0).since
