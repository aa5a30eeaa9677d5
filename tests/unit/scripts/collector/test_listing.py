"""Tests of scripts.collector.file_listing, and of the names of rotated files."""

import os

import pytest

from scripts.collector import rotated_names
from scripts.collector.file_listing import Listing, matches_path
from scripts.collector.problem_reports import Reports
from tests.support.waiting import ManualClock
from tests.unit.scripts.collector.fakes import MemoryState


def listing_of(folder, pattern, files, excluded=()):
    for name in files:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).touch()
    return Listing([f"{folder}/{pattern}"], excluded, Reports(MemoryState()), {})


def labels(folder, listing):
    return {os.path.relpath(name.path, folder): os.path.relpath(name.label, folder) for name in listing.names()}


@pytest.mark.parametrize(
    "name",
    [
        "app.log.1",
        "app.log.10",
        "app.log-20261124.gz",
        "app.1.log",
        "app-2026-11-24.log",
        "app.log.old",
        "app.log.bak",
        "app.log.2.zst",
    ],
)
def test_the_usual_rotated_names_lead_back_to_their_log(name):
    assert "app.log" == rotated_names.unrotated(name)
    assert rotated_names.is_rotated_name_of(f"/old/{name}", "/logs/app.log")


def test_numbers_that_tell_logs_apart_are_no_rotation():
    assert not rotated_names.has_stem_of("app2.log", "app.log")
    assert not rotated_names.is_rotated_name_of("/old/app.log", "/logs/app.log")
    assert "0/app-0.log" == rotated_names.series_of("2026-11/app-12.log.gz", "app.log")
    assert "web2/app2.log.0" == rotated_names.series_of("web2/app2.log.1", "app2.log")


def test_rotated_copies_are_listed_but_no_hidden_excluded_or_foreign_file(tmp_path):
    wanted = ["a.log", "a.log.1.gz", "old/a.log.2"]
    others = [".b.log", "debug.log", "debug.log.1", "old/c.log.1", "old/a.log", "other/a.log.3", "a.txt"]
    listing = listing_of(tmp_path, "*.log", wanted + others, excluded=["debug.log"])
    assert dict.fromkeys(wanted, "a.log") == labels(tmp_path, listing)


def test_a_link_to_the_file_of_the_day_has_the_other_days_too(tmp_path):
    days = ["days/a-2026-01-01.log", "days/a-2026-01-02.log"]
    listing = listing_of(tmp_path, "current", [*days, "days/b-2026-01-01.log"])
    (tmp_path / "current").symlink_to(days[1])
    assert dict.fromkeys(days, "current") == labels(tmp_path, listing)


def test_a_pattern_without_files_is_named_once_and_a_new_folder_is_noticed(tmp_path, capsys):
    listing = listing_of(tmp_path, "**", [])
    os.utime(tmp_path, (1, 1))
    assert not listing.names() + listing.names()
    assert 1 == capsys.readouterr().err.count("no file matches")
    assert not listing.has_changed()
    listing_of(tmp_path, "**", ["a/b/c.log"])
    assert listing.has_changed()
    assert "a/b/c.log" in labels(tmp_path, listing)


def test_neighbours_are_at_most_one_folder_deeper_and_not_excluded(tmp_path):
    listing = listing_of(tmp_path, "*.log", ["a", "x/b", "x/y/c", "secret"], excluded=["secret"])
    assert {"a", "b"} == set(map(os.path.basename, listing.neighbours(str(tmp_path), 0)))


def test_only_two_stars_cross_folders():
    assert not matches_path("/logs/*.log", "/logs/a/b.log")
    assert matches_path("/logs/**/*.log", "/logs/a/b.log")
    assert matches_path("/logs/**/*.log", "/logs/b.log")


def test_a_stream_loses_its_pattern_when_that_excludes_it(tmp_path):
    listing, pattern = listing_of(tmp_path, "*.log", [], excluded=["debug.log"]), f"{tmp_path}/*.log"
    assert pattern == listing.pattern_of(f"{tmp_path}/app.log", "")
    assert "" == listing.pattern_of(f"{tmp_path}/debug.log", pattern)


def test_a_pattern_that_begins_with_a_dot_matches_hidden_files(tmp_path):
    assert [".b.log"] == list(labels(tmp_path, listing_of(tmp_path, ".*.log", [".b.log", "a.log"])))


def test_only_one_rotation_is_taken_off_a_name_and_a_stem_must_be_at_its_start():
    assert "app.1.log" == rotated_names.unrotated("app.1.log.2")
    assert not rotated_names.has_stem_of("web.log", "app.log")


def test_a_change_in_any_folder_is_noticed_also_above_a_wildcard(tmp_path):
    listing = listing_of(tmp_path, "*/app.log", ["a/app.log", "b/app.log"])
    for changed in ("a", "b", "."):
        for name in ("a", "b", "."):
            os.utime(tmp_path / name, (1, 1))
        listing.names()
        assert not listing.has_changed()
        os.utime(tmp_path / changed, (2, 2))
        assert listing.has_changed()


def test_only_the_pattern_without_files_is_named_and_only_by_the_first_listing(tmp_path, capsys):
    (tmp_path / "a.log").touch()
    listing = Listing([f"{tmp_path}/*.log", f"{tmp_path}/absent/*.txt"], [], Reports(MemoryState()), {})
    listing.names()
    (tmp_path / "a.log").unlink()
    listing.names()
    [warning] = capsys.readouterr().err.splitlines()
    assert "absent/*.txt" in warning


def test_an_old_folder_counts_only_if_it_is_one_and_only_for_the_matched_logs(tmp_path, capsys):
    listing = listing_of(tmp_path, "*.log", ["a.log", "a.txt", "archive", "old/a.txt.1", "old/a.log.1"])
    assert {"a.log", "old/a.log.1"} == labels(tmp_path, listing).keys()
    assert not capsys.readouterr().err


def test_a_folder_that_cannot_be_listed_is_reported(tmp_path, capsys):
    assert [] == listing_of(tmp_path, "file/*.log", ["file"]).names()
    assert f"cannot read {tmp_path}/file" in capsys.readouterr().err


@pytest.mark.parametrize(("excluded", "count"), [("*/current", 0), ("*/data/a.log", 0), ("a.log.1", 1), ("b.log", 2)])
def test_a_link_is_excluded_by_its_own_path_or_that_of_its_target(tmp_path, excluded, count):
    listing = listing_of(tmp_path, "current", ["data/a.log", "data/a.log.1"], excluded=[excluded])
    (tmp_path / "current").symlink_to("data/a.log")
    assert count == len(listing.names())


def test_neighbours_have_changed_since_the_given_time_and_are_not_behind_links(tmp_path):
    listing = listing_of(tmp_path, "*.log", ["logs/a", "private/secret"])
    (tmp_path / "logs/file").symlink_to(tmp_path / "private/secret")
    (tmp_path / "logs/folder").symlink_to(tmp_path / "private")
    changed_ns = (tmp_path / "logs/a").stat().st_ctime_ns
    assert [f"{tmp_path}/logs/a"] == listing.neighbours(f"{tmp_path}/logs", 0)
    assert listing.neighbours(f"{tmp_path}/logs", changed_ns)
    assert [] == listing.neighbours(f"{tmp_path}/logs", changed_ns + 1)
    assert [] == listing.neighbours(f"{tmp_path}/absent", 0)


def test_a_stream_gets_the_first_pattern_that_asks_for_it_or_keeps_its_earlier_one():
    listing = Listing(["/a/*.log", "/a/*"], [], Reports(MemoryState()), {"/a/*.log": ["debug.log"]})
    assert "/a/*.log" == listing.pattern_of("/a/app.log", "/a/*")
    assert "/a/*" == listing.pattern_of("/a/debug.log", "/a/*.log")
    assert "/a/*" == listing.pattern_of("/b/app.log", "/a/*")
    assert "" == listing.pattern_of("/b/app.log", "/b/*")


@pytest.mark.parametrize(
    ("pattern", "files", "reason"),
    [
        ("*.log", ["a.txt"], "*.log yet"),
        ("*.log", ["a.log.1"], "*.log yet"),
        ("*.log", ["a.log/inner"], "only folders"),
        ("*/logs/*.log", ["a/b.log"], "/*/logs"),
        ("*.log", ["debug.log", "a.log.1"], "excluded by 'debug.log'"),
        ("*.log", ["debug.log", "trace.log"], "excluded by 'debug.log' or 'tr*'"),
    ],
)
def test_a_pattern_without_files_is_named_with_the_reason(tmp_path, capsys, pattern, files, reason):
    listing_of(tmp_path, pattern, files, excluded=["debug.log", "*.tmp", "tr*"]).names()
    [warning] = capsys.readouterr().err.splitlines()
    assert reason in warning


@pytest.mark.parametrize(
    ("pattern", "files", "is_named"),
    [("*.log", ["a.log"], False), ("a.log", ["a.log"], True), ("*.log", ["a.log", "trace.log"], True)],
)
def test_a_wildcard_whose_files_are_excluded_by_full_path_is_no_mistake(tmp_path, capsys, pattern, files, is_named):
    assert [] == listing_of(tmp_path, pattern, files, excluded=[f"{tmp_path}/a.log", "tr*"]).names()
    assert is_named == bool(capsys.readouterr().err)


def test_a_pattern_that_loses_its_files_is_named_after_a_minute_and_once_for_each_reason(tmp_path, capsys):
    def warnings_after(*pauses_s):
        for pause_s in pauses_s:
            clock.now_s += pause_s
            listing.names()
        return capsys.readouterr().err.splitlines()

    clock = ManualClock(0.0)
    listing = Listing([f"{tmp_path}/*.log"], ["debug.log"], Reports(MemoryState(), clock), {}, clock=clock)
    (tmp_path / "a.log").touch()
    assert [] == warnings_after(0)
    (tmp_path / "a.log").unlink()
    assert [] == warnings_after(59)
    assert 1 == len(warnings_after(1, 3_600, 86_400))
    (tmp_path / "debug.log").touch()
    assert 1 == len(warnings_after(1, 3_600, 86_400))
