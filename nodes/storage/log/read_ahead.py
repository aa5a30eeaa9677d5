"""Plans the fetches ahead of an ordered read, so that it needs few round trips to the bucket in a row."""

import contextlib
import itertools
from collections.abc import Collection, Iterator
from functools import partial
from operator import methodcaller

from common.errors import StoreError
from nodes.storage.log.reader import Course, Log
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment
from nodes.storage.segments.file_reader import INDEX_SHARE, FileReader, fetch_for
from nodes.storage.segments.remote import Fetch, NotFetchedError

MOST_SEGMENTS = 16
MOST_BYTES = 24_000_000  # well below the cache of fetched parts
GROWTH = 4  # a page mostly needs one segment, so it looks further ahead only with each one that it has missed


def plan(log: Log, miss: NotFetchedError, missed: Collection[str]) -> list[Fetch]:
    """The fetches for the segment of a miss and for those that follow it; `missed` names the read's earlier ones."""
    if not (course := log.course) or not (first := catalog.find(log.sql, miss.name)):
        return []
    following = _following(log, course, first)
    count = MOST_SEGMENTS if course.is_scan else min(GROWTH ** len({*missed} - {first.name}), MOST_SEGMENTS)
    names = None if course.reads_texts else tuple(miss.columns)
    if course.is_scan and not miss.columns:  # fetch only the indexes, which may rule out the rows
        names = ()
    if course.is_scan and miss.group is not None and (reader := log.file_reader(first)).footer.parts:
        parts = _parts(course, reader)
        rest = list(itertools.dropwhile(lambda part: miss.group not in part, parts))
        if not rest:
            return []
        if rest != parts:  # the scan is beyond the first part, so it will probably need the others too
            fetches = [_part_fetch(log, first, names, part) for part in rest[:MOST_SEGMENTS]]
            return fetches + _fetches_of_other_runs(log, course, first, names)
        # A page may fill up in the first part. In a set it needs the first part of each run, which is planned below.
        if not first.run_set:
            return [_part_fetch(log, first, names, parts[0])]
    remote = list(filter(log.segments.is_remote, itertools.islice(following, 2 * MOST_SEGMENTS)))
    if first.run_set:  # a page merges all runs of a set
        count = max(count, sum(segment.run_set == first.run_set for segment in remote))
    fetches, size = [], 0.0
    for segment in remote:
        key = (segment.name, names, None if course.is_scan else course)
        fetches.append(Fetch(key, partial(fetch_for, log.segments, segment, partial(_require, course, names))))
        size += segment.size_bytes * (1 if names is None else INDEX_SHARE) if course.is_scan else 0
        if len(fetches) == count or size >= MOST_BYTES:
            break
    return fetches


def _following(log: Log, course: Course, first: Segment) -> Iterator[Segment]:
    """A segment and those that the read reaches next. A scan reads all runs of a set side by side."""
    in_range = log.overlapping(course.after, course.before, newest_first=course.newest_first)
    if not (course.is_scan and first.run_set):
        return itertools.dropwhile(lambda segment: segment.name != first.name, in_range)
    from_set = itertools.dropwhile(lambda segment: segment.run_set != first.run_set, in_range)
    return itertools.chain([first], (segment for segment in from_set if segment.name != first.name))


def _fetches_of_other_runs(log: Log, course: Course, run: Segment, names: tuple[str, ...] | None) -> list[Fetch]:
    """The fetches for the parts that a scan needs of the other runs of a set, after the first one of each."""
    fetches = list[Fetch]()
    for other in log.other_remote_runs(run):
        with contextlib.suppress(NotFetchedError, StoreError):  # the scan gets the same error when it reaches that run
            later_parts = _parts(course, log.file_reader(other))[1:]
            fetches += [_part_fetch(log, other, names, part) for part in later_parts]
    return fetches[:MOST_SEGMENTS]


def _part_fetch(log: Log, segment: Segment, names: tuple[str, ...] | None, part: range) -> Fetch:
    read = methodcaller("require", names, part)
    return Fetch((segment.name, names, part), partial(fetch_for, log.segments, segment, read))


def _require(course: Course, names: tuple[str, ...] | None, reader: FileReader) -> None:
    """A scan needs the index, and some or all columns of its first part. A page needs its first row group."""
    if course.is_scan:
        if (parts := _parts(course, reader)) and names != ():
            reader.require(names, parts[0] if reader.footer.parts else None)
        return
    bounds = enumerate(zip(reader.footer.first_ids, reader.footer.last_ids, strict=True))
    groups = [group for group, (first_id, last_id) in bounds if last_id > course.after and first_id < course.before]
    reader.require(None, groups[-1:] if course.newest_first else groups[:1])


def _parts(course: Course, reader: FileReader) -> list[range]:
    """The parts of a file whose rows a scan needs, in its direction."""
    is_needed = [course.needs_rows(reader, index) for index in reader.indexes]
    if not is_needed:
        first_ids, last_ids = reader.footer.first_ids, reader.footer.last_ids
        is_needed = [last_ids[part[-1]] > course.after and first_ids[part[0]] < course.before for part in reader.parts]
    parts = list(itertools.compress(reader.parts, is_needed))
    return parts[::-1] if course.newest_first else parts
