"""Plans what to download from the bucket ahead of an ordered read, so that it need not wait for each object in turn.

A *miss* is the NotFetchedError of a read that has reached bytes which are only in the bucket. The read's `Course` has
its range and direction. It also says whether the read is a *scan*, which takes its whole range, or a *page*, which ends
when it is full. A large segment is a *set* of files, its *runs*, which cover the same time. Each has several *parts*,
which are ranges of row groups with one index.
"""

import contextlib
import itertools
from collections.abc import Collection, Iterator
from functools import partial
from operator import methodcaller

from common.errors import StoreError
from nodes.storage.log.reader import Course, Log
from nodes.storage.segments import catalog
from nodes.storage.segments.bucket_range_reads import Fetch, NotFetchedError
from nodes.storage.segments.catalog import Segment
from nodes.storage.segments.file_reader import INDEX_SHARE, FileReader, fetch_for

MOST_SEGMENTS = 16  # A plan looks up to this many segments or parts ahead.
MOST_BYTES = 24_000_000  # A scan plans about this much at most, which is well below the cache of fetched parts.
GROWTH = 4  # A page mostly needs one segment, so it looks further ahead only with each one that it has missed.

_Columns = tuple[str, ...] | None  # the names of the columns to fetch
_ALL_COLUMNS: _Columns = None
_ONLY_INDEXES: _Columns = ()


def plan(log: Log, miss: NotFetchedError, missed: Collection[str]) -> list[Fetch]:
    """Choose what to download now that a read has failed for lack of archived bytes, so that it seldom fails again.

    `miss` says which segment, columns and row group were lacking, and `missed` names the segments for which this read
    has waited before. The plan covers that segment and those that the read reaches next. A *scan* goes through its
    whole range, so it fetches far ahead. A *page* ends when it is full, so it fetches little at first. A read that is
    not in id order has no `course`, and gets no plan.
    """
    course = log.course
    if not course:
        return []
    missed_segment = catalog.find(log.sql, miss.name)
    if not missed_segment:
        return []

    following = _following(log, course, missed_segment)
    names = _columns_to_fetch(course, miss)

    # A large file has several parts (series of row groups with one index), which a scan fetches one by one. Such a file
    # may be a *run*: one of a set of files that cover the same time, and are read side by side.
    if course.is_scan and miss.group is not None and (reader := log.file_reader(missed_segment)).footer.parts:
        parts = _parts(course, reader)
        remaining = list(itertools.dropwhile(lambda part: miss.group not in part, parts))
        if not remaining:
            return []
        # The scan has got past its first part, so it will probably need all the rest, too.
        if remaining[0] in _later_parts(course, reader):
            fetches = [_part_fetch(log, missed_segment, names, part) for part in remaining[:MOST_SEGMENTS]]
            return fetches + _fetches_of_other_runs(log, course, missed_segment, names)
        # The scan may end in the first part. In a set it needs the first part of each run, which is planned below.
        if not missed_segment.run_set:
            return [_part_fetch(log, missed_segment, names, parts[0])]

    # Otherwise fetch the start of the next remote segments. A scan takes as many as it may. A page may end soon, so it
    # begins with one, and takes GROWTH times as many after each further miss.
    remote = list(filter(log.segments.is_remote, itertools.islice(following, 2 * MOST_SEGMENTS)))
    if course.is_scan:
        count = MOST_SEGMENTS
    else:
        earlier_misses = len({*missed} - {missed_segment.name})
        count = min(GROWTH**earlier_misses, MOST_SEGMENTS)
    if missed_segment.run_set:  # A read merges all runs of a set, so it needs all of them at once.
        count = max(count, sum(segment.run_set == missed_segment.run_set for segment in remote))
    return _first_fetches(log, course, names, remote[:count])


def _columns_to_fetch(course: Course, miss: NotFetchedError) -> _Columns:
    """Choose the columns to download after a read has needed bytes that are only in the bucket."""
    has_missed_index = not miss.columns
    if course.is_scan and has_missed_index:
        return _ONLY_INDEXES  # The indexes may rule out the rows.
    if course.reads_texts:
        return _ALL_COLUMNS
    return tuple(miss.columns)


def _first_fetches(log: Log, course: Course, names: _Columns, segments: list[Segment]) -> list[Fetch]:
    """Return one fetch for each segment, which downloads the bytes that the read will need first there.

    For a scan, the list ends once its fetches add up to about MOST_BYTES.
    """
    fetches = []
    planned_bytes = 0.0
    for segment in segments:
        # Concurrent reads share a download if its key is equal. All scans with the same columns can share one, but the
        # row group that a page needs depends on its range and direction, so its key includes the course.
        key = (segment.name, names, None if course.is_scan else course)
        fetches.append(Fetch(key, partial(fetch_for, log.segments, segment, partial(_require, course, names))))

        # With all columns (`names` is None), the whole file counts. Otherwise only the usual share of its index does.
        if course.is_scan:
            planned_bytes += segment.size_bytes * (1 if names is None else INDEX_SHARE)
        if planned_bytes >= MOST_BYTES:
            break
    return fetches


def _following(log: Log, course: Course, first: Segment) -> Iterator[Segment]:
    """Return the segment `first`, followed by those that the read reaches after it.

    If `first` is one of several files that cover the same time (the runs of a `run_set`), a scan reads them side by
    side. It then also gets the runs of that set which the catalog lists before `first`.
    """
    in_range = log.overlapping(course.after, course.before, newest_first=course.newest_first)
    if not (course.is_scan and first.run_set):
        return itertools.dropwhile(lambda segment: segment.name != first.name, in_range)
    from_set = itertools.dropwhile(lambda segment: segment.run_set != first.run_set, in_range)
    return itertools.chain([first], (segment for segment in from_set if segment.name != first.name))


def _fetches_of_other_runs(log: Log, course: Course, run: Segment, names: _Columns) -> list[Fetch]:
    """Plan the fetches for the other files in the set of `run`: all parts that the scan needs but the first of each."""
    fetches = list[Fetch]()
    for other in log.other_remote_runs(run):
        with contextlib.suppress(NotFetchedError, StoreError):  # the scan gets the same error when it reaches that run
            later_parts = _later_parts(course, log.file_reader(other))
            fetches += [_part_fetch(log, other, names, part) for part in later_parts]
    return fetches[:MOST_SEGMENTS]


def _part_fetch(log: Log, segment: Segment, names: _Columns, part: range) -> Fetch:
    read = methodcaller("require", names, part)
    return Fetch((segment.name, names, part), partial(fetch_for, log.segments, segment, read))


def _require(course: Course, names: _Columns, reader: FileReader) -> None:
    """Raise NotFetchedError unless the bytes that a read needs first in a file have been downloaded.

    `fetch_for` downloads what the error names, and calls this again until it passes. A scan needs the index, and the
    columns `names` of its first part: None means all columns, and () means none. A page needs its first row group.
    """
    if course.is_scan:
        parts = _parts(course, reader)  # This reads the index.
        if parts and names != ():
            first_part = parts[0] if reader.footer.parts else None  # None stands for all row groups of a normal file.
            reader.require(names, first_part)
        return

    # Of the row groups that overlap the page's range, take the first one in the direction of the read.
    groups = []
    for group, (first_id, last_id) in enumerate(zip(reader.footer.first_ids, reader.footer.last_ids, strict=True)):
        if last_id > course.after and first_id < course.before:
            groups.append(group)
    reader.require(None, groups[-1:] if course.newest_first else groups[:1])


def _later_parts(course: Course, reader: FileReader) -> list[range]:
    """Return the parts of a file whose rows a scan needs, without the part in which the scan begins.

    If it begins in a part that the index answers alone, that part is not among the needed ones, so all are returned.
    """
    parts = _parts(course, reader)
    for index in reader.indexes[::-1] if course.newest_first else reader.indexes:
        if course.is_summarised(reader, index):
            return parts
        if course.needs_rows(reader, index):
            break
    return parts[1:]


def _parts(course: Course, reader: FileReader) -> list[range]:
    """Return the parts of a file whose rows a scan must read, in its direction, each as a range of row groups.

    Each part has an index, which may rule it out or answer the query without its rows.
    """
    is_needed = [course.needs_rows(reader, index) for index in reader.indexes]
    if not is_needed:  # The file has no index, so only the ids can rule out a part.
        first_ids, last_ids = reader.footer.first_ids, reader.footer.last_ids
        is_needed = [last_ids[part[-1]] > course.after and first_ids[part[0]] < course.before for part in reader.parts]
    parts = list(itertools.compress(reader.parts, is_needed))
    return parts[::-1] if course.newest_first else parts
