"""Counts the new matches of one alert rule's search (a *watch*) by group and by step of time.

A *tally* has the number of such matches, the ids of the first few, and their first and last time.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property

import pyarrow as pa
import pyarrow.compute as pc

from common.alerts.evaluator_protocol import MatchTally, Watch
from common.alerts.notifications import LINES
from common.query.grouping.group_by_dimensions import values_of
from nodes.query.evaluation import group_by_dimensions
from nodes.storage.arrow_batch_exports import Batch

ENCODED_BYTES = 300  # limit on a MatchTally on the wire, besides the values of its group
BYTES_WITHOUT_IDS = 80  # the same for one without ids
FEW_MATCHES = 100  # up to this many are tallied faster in Python than in Arrow


@dataclass(slots=True)
class _MatchSum:
    messages: int
    ids: list[str]
    first_ms: int
    last_ms: int


class MatchTallies:
    """Tallies by the key of their group, which is "" for the group (), and by the number of their step.

    Attributes:
        size_bytes: a limit on their size on the wire.
    """

    def __init__(self, groups: int, keys: Iterable[str] = ()) -> None:
        self._groups = groups
        self._tallies: dict[tuple[str, int], _MatchSum] = {}
        self._keys = set(keys)
        self.size_bytes = 0

    def add(self, key: str, step: int, tally: _MatchSum) -> None:
        """Add some matches to the tally of a group and step.

        Beyond the limit on groups, new groups share the key "".
        """
        if len(self._keys) < self._groups:
            self._keys.add(key)
        elif key not in self._keys:
            key = ""
        if known := self._tallies.get((key, step)):
            known.messages += tally.messages

            # A tally keeps the ids of only its first LINES matches, as examples.
            known.ids += tally.ids[: LINES - len(known.ids)]
            known.first_ms = min(known.first_ms, tally.first_ms)
            known.last_ms = max(known.last_ms, tally.last_ms)
        else:
            self._tallies[key, step] = tally
            self.size_bytes += _size_of(key, tally)

    def add_match(self, watch: Watch, key: str, time_ms: int, message_id: str) -> None:
        """Add one match of a watch."""
        step = time_ms // watch.step_ms if watch.step_ms else 0
        self.add(key, step, _MatchSum(1, [message_id] if watch.needs_ids else [], time_ms, time_ms))

    def addition(self) -> "MatchTallies":
        """Empty tallies that share the limit on groups with these, for an `update`."""
        return MatchTallies(self._groups, self._keys)

    def growth_by(self, addition: "MatchTallies") -> int:
        """The bytes that an `update` would add."""
        added = addition._tallies
        return sum(_size_of(key, added[key, step]) for key, step in added.keys() - self._tallies.keys())

    def update(self, addition: "MatchTallies") -> None:
        for (key, step), tally in addition._tallies.items():
            self.add(key, step, tally)

    def result(self) -> tuple[MatchTally, ...]:
        """Return the tallies as they are sent, in the order of their steps."""
        return tuple(
            MatchTally(
                group=tuple(values_of(key)),
                messages=tally.messages,
                ids=tuple(tally.ids),
                first_ms=tally.first_ms,
                last_ms=tally.last_ms,
            )
            for (key, _), tally in sorted(self._tallies.items(), key=lambda item: item[0][1])
        )


class BatchTallier:
    """Tallies the matches of many watches in one batch."""

    def __init__(self, batch: Batch) -> None:
        self._batch = batch

    def tally(self, tallies: MatchTallies, fields: Batch, mask: pa.Array, watch: Watch) -> None:
        """Add the messages that `mask` selects to a watch's tallies, by group and step.

        `fields` is the batch with the fields that the watch's stages have extracted.
        """
        count = mask.true_count
        if not count:
            return
        rows = pc.indices_nonzero(mask)
        times = self._times.take(rows)
        step_ms = watch.step_ms or 2**62  # Without steps, all times lie in step 0.

        # This is how many message ids each tally keeps as examples.
        lines = LINES if watch.needs_ids else 0

        # The simplest case needs no grouping: there are no dimensions, and all matches lie in one step.
        if not watch.by:
            first_ms, last_ms = pc.min_max(times).as_py().values()
            if first_ms // step_ms == last_ms // step_ms:
                tallies.add("", first_ms // step_ms, _MatchSum(count, self._ids(rows[:lines]), first_ms, last_ms))
                return

        keys = (
            group_by_dimensions.keys(fields, watch.by, mask) if watch.by else pa.repeat("", count).dictionary_encode()
        )

        # Python adds a few matches faster than Arrow groups them.
        if count <= FEW_MATCHES:
            match_keys = keys.dictionary_decode().to_pylist()
            ids = self._ids(rows) if lines else [""] * count
            for key, time_ms, message_id in zip(match_keys, times.to_pylist(), ids, strict=True):
                tallies.add_match(watch, key, time_ms, message_id)
            return

        steps = pc.divide(times, pa.scalar(step_ms, pa.int64()))
        table = pa.table({"key": keys.indices, "step": steps, "time": times, "row": rows})
        aggregates = [("time", "count"), ("time", "min"), ("time", "max"), ("row", "list")]
        (sums,) = table.group_by(["key", "step"], use_threads=False).aggregate(aggregates).combine_chunks().to_batches()
        # A tally keeps the ids of its first LINES matches. They are read at once, as one list for all tallies.
        ids = self._ids(pc.list_slice(sums["row_list"], 0, lines).flatten()) if lines else []
        group_keys = keys.dictionary.take(sums["key"]).to_pylist()
        numbers = (sums[name].to_pylist() for name in ("step", "time_count", "time_min", "time_max"))
        start = 0
        for key, step, messages, first_ms, last_ms in zip(group_keys, *numbers, strict=True):
            stop = start + min(messages, lines)
            tallies.add(key, step, _MatchSum(messages, ids[start:stop], first_ms, last_ms))
            start = stop

    @cached_property
    def _times(self) -> pa.Array:
        return self._batch.times()

    def _ids(self, rows: pa.Array) -> list[str]:
        return list(self._batch.ids().take(rows).to_pylist()) if len(rows) else []


def _size_of(key: str, tally: _MatchSum) -> int:
    return (ENCODED_BYTES if tally.ids else BYTES_WITHOUT_IDS) + len(key.encode())
