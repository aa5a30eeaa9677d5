"""Implements the handover after `collect --again`, which reads files a second time from their start.

The second reading starts with an empty state in memory, so it needs no lock and cannot disturb the regular collector.
But it may get further in a file than the regular collector has, which would then store those lines once more. To
prevent that, a complete second reading saves its streams (the logs with their read offsets) in a *handover* file in the
state folder. The regular collector advances its own offsets to these, at once or at its next start, and then deletes
the file.

An interrupted second reading writes no handover file. Its records stay stored, and a repeat stores them once more.
"""

import json
import secrets
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

from . import saved_streams
from .content_uniqueness import is_unique
from .file_streams import Stream
from .known_file_streams import loaded_stream
from .plain_or_compressed_reader import OpenFile
from .problem_reports import Reports
from .rotated_names import unrotated
from .rotation import Tracker
from .state import State, StateError, write_file

_HANDOVER = "state.again-{}.json"  # with a random part, "@", and the id of the cluster that has the lines


class Handover:
    """Writes the handover file in a run with `--again` (`leave`), and applies it in the regular collector (`take`).

    `topics` maps each file pattern to its topic, or to "" for the default topic. `cluster_id` returns the id of the log
    to which this collector sends, or "" if that is unknown. `token_topic` returns the name of that default topic.

    Attributes:
        waiting: the streams whose offset will advance once no request is in flight. They must not be read until then.
        advanced: the streams whose offset it has advanced.
        on_skip: is called before that, with the stream, its next offset, and the receipt of the second reading.
    """

    def __init__(
        self,
        tracker: Tracker,
        state: State,
        reports: Reports,
        topics: Mapping[str, str],
        cluster_id: Callable[[], str] = str,
        *,
        token_topic: Callable[[], str] = str,
    ) -> None:
        self._token_topic = token_topic
        self._cluster_id = cluster_id
        self._tracker, self._state, self._reports, self._topics = tracker, state, reports, topics
        self._loaded_files: set[Path] = set()
        self._reread_streams = defaultdict[tuple[str, str], list[Stream]](list)  # by topic and log
        self.waiting: set[Stream] = set()
        self.advanced: set[Stream] = set()
        self._receipts: dict[Stream, dict[str, int]] = {}  # by the stream of the second reading
        self.on_skip: Callable[[Stream, int, dict[str, int]], None] = lambda _stream, _offset, _receipt: None

    def leave(self, receipt: dict[str, int]) -> bool:
        """Write a handover file with the offsets that this second reading has reached, and the receipt of its lines.

        Returns False, and writes nothing, if it has found no file with content. Raises StateError.
        """
        streams = [stream for stream in self._tracker.streams if not stream.is_passed_over]
        if streams:
            entries = [
                [self._topics.get(stream.pattern, ""), saved_streams.for_handover(vars(stream), receipt)]
                for stream in streams
            ]
            name = _HANDOVER.format(f"{secrets.token_hex(8)}@{quote(self._cluster_id(), safe='')}")
            write_file(self._state.folder / name, json.dumps(entries))
        return bool(streams)

    def take(self, *, is_sending: bool) -> None:
        """Apply any handover files, so that this collector skips the lines that a second reading has stored.

        Call this after each update of the tracker. While a request is in flight (`is_sending`), the offsets must not
        change, so the affected streams are only put into `waiting`.
        """
        for path in self._state.folder.glob(_HANDOVER.format("*")):
            is_for_this_log = path.stem.partition("@")[2] in ("", self._cluster_id())
            if is_for_this_log and path not in self._loaded_files:
                self._load_file(path)
        if not self._loaded_files:
            return
        positions = dict(self._streams_to_skip_to())
        if is_sending:  # The response will advance an offset by the number of bytes that the server took.
            self.waiting = set(positions)
            return
        self.waiting = set()
        self.advanced.update(positions)
        for stream, reread in positions.items():
            self.on_skip(stream, reread.offset, self._receipts[reread])
            stream.offset = reread.offset
            stream.preamble = stream.preamble | reread.preamble
            self._tracker.streams.save(stream)
        if self._tracker.is_settled():  # Every file has its stream now, so the handover files are no longer needed.
            self._delete_handover_files()

    def _delete_handover_files(self) -> None:
        """Save the new offsets, and then delete the files that they came from. After a failure, `take` tries again."""
        with suppress(StateError, OSError):
            self._state.flush_next_commit()
            self._state.commit()
            for path in self._loaded_files:
                path.unlink(missing_ok=True)
            self._loaded_files.clear()
            self._reread_streams.clear()
            self._receipts.clear()

    def _load_file(self, path: Path) -> None:
        """Load the streams of a handover file. A damaged file is reported, and is not read again.

        A run with `--again` leaves such a file, with a (topic, stream) pair for each log that it has stored.
        """
        self._loaded_files.add(path)
        try:
            for topic, saved in json.loads(path.read_bytes()):
                members, receipt = saved_streams.from_handover(saved)
                stream = loaded_stream(members)
                self._receipts[stream] = receipt
                self._reread_streams[topic, unrotated(stream.label)].append(stream)
        except (OSError, ValueError, TypeError, LookupError) as error:
            self._reports.doubt(f"cannot read {path}, so lines that --again has stored may be stored twice: {error}")

    def _streams_to_skip_to(self) -> Iterator[tuple[Stream, Stream]]:
        """Yield each stream in which this collector can skip lines, with the stream of `--again` that has stored them.

        For example, if this collector is at byte 100 of a file, and the run with `--again` reached byte 500, it skips
        to byte 500.
        """
        for file, stream in self._tracker.stream_of.items():
            # Leave out a log that is fully stored, or whose offset may still be corrected for lost bytes (`gap`).
            if not stream.unsent_bytes or stream.gap:
                continue

            # A rotation may have renamed the file since the `--again` run. So the path is taken without a suffix such
            # as `.1`, and the content decides which stream is the same.
            topic = self._topics.get(stream.pattern, "")
            spellings = {topic, topic or self._token_topic()}  # The second reading may have named the default topic.
            log = unrotated(stream.label)
            reread_streams = [reread for name in spellings for reread in self._reread_streams.get((name, log), ())]
            ahead = [reread for reread in reread_streams if stream.offset < reread.offset <= stream.length]
            with suppress(OSError):  # the tracker reports an unreadable file
                matching = [reread for reread in ahead if _has_reread_lines(reread, stream, file)]
                if matching:
                    yield stream, max(matching, key=lambda reread: reread.offset)


def _has_reread_lines(reread: Stream, stream: Stream, file: OpenFile) -> bool:
    """Check whether `file` has the very lines that a second reading (a run with `--again`) has stored.

    Equal content is not enough, because a later run of a job may have written the same text again. `reread` is the
    second reading's stream, and `stream` is the one that this collector reads from the file.
    """
    if not reread.is_all_in(file):
        return False

    # Each of these rules out a later run of the job: this collector's stream existed by the time the stored lines were
    # written; the file is the same one, and was only appended to; or the lines have timestamps that no later run would
    # repeat.
    began_before = stream.first_mtime_ns <= reread.mtime_ns
    has_only_grown = file.identity == reread.identity and not reread.is_rewritten_in(file)
    return began_before or has_only_grown or is_unique(file, reread.length)
