"""Readers that are limited to topics, and the promises that keep topics apart.

In a simulation with topics, every other client spreads its messages over them, so all other promises are judged, too.
A cut-off excuses the loss of a message only in its own topic; see `History.expires_s`.
"""

from collections import Counter
from contextlib import suppress
from dataclasses import asdict, replace
from functools import lru_cache

import pyarrow as pa
import pyarrow.parquet as pq

from common.alerts.evaluator_protocol import Match, Matched, Watch
from common.errors import UnavailableError
from common.protocol.requests_and_replies import Arrived, Page, Read, ReadSince
from common.query.grouping.group_by_dimensions import VALUE_CHARACTERS
from common.query.protocol.search import encoded_search
from common.query.syntax.parser import parse
from common.topics import is_internal
from nodes.storage.segments.catalog import topic_of
from nodes.storage.value_types import ABOVE_ALL
from tests.chaos.checker import FullRead, check
from tests.simulation.cluster import AUDIT, DEBUG, NEVER, SHORT_LIVED

SELECTIONS = ((AUDIT,), (DEBUG,), ("", AUDIT))  # the topics of each reader
EXTRACTING = encoded_search(parse('* | extract "<text>"'))


class TopicReader:
    """Reads some topics, whole and by position."""

    def __init__(self, simulation, topics):
        self._world, self._history, self._topics = simulation.world, simulation.history, topics
        self._reads, self._position, self._polled = [], "", set()
        self._truncated_s, self._false_alarms = 0.0, []
        self._watched, self._matched = "", set()

    async def read(self, facade):
        """Read all their messages."""
        began_s, texts, after = self._world.now_s, [], ""
        with suppress(UnavailableError):
            while after is not None:
                page = await facade.ask(Read(after=after, limit=100, topics=self._topics), Page)
                texts += [entry.msg for entry in page.entries]
                after = page.next
            self._history.note_shown(texts, began_s)
            self._reads.append(FullRead(texts, began_s, self._world.now_s))

    async def poll(self, facade):
        """Read by position to the end."""
        more = True
        with suppress(UnavailableError):
            while more:
                request = ReadSince(position=self._position, limit=20, topics=self._topics)
                page = await facade.ask(request, Arrived)
                if page.truncated:
                    self._truncated_s = self._world.now_s
                    self._false_alarms += [self._truncated_s] * (not any(self._overtaken()))
                self._position, more = page.next, page.more
                self._polled.update(entry.msg for entry in page.entries)
            await self._match(facade)

    async def _match(self, facade):
        """Follow a watch to the end. Its groups are the texts."""
        behind = True
        while behind:
            watch = Watch(position=self._watched, search=EXTRACTING, topics=self._topics, by=("text",))
            (result,) = (await facade.ask(Match(watches=(watch,)), Matched)).results
            self._watched, behind = result.next, result.behind
            self._matched.update(tally.group[0] for tally in result.tallies)

    def _overtaken(self):
        """The texts of which retention may have removed a record that this reader has not got."""
        history = self._history
        for text, sent in history.sent.items():
            is_unread = text not in self._polled or sent.attempts > 1
            if sent.topic in self._topics and is_unread and history.expires_s(text, sent.lowest_id, sent.at_s) < NEVER:
                yield text

    def problems(self, writes, final):
        """The broken promises, given all writes without keys, and the last read of the whole log."""
        name, history = f"a reader of {self._topics}", self._history
        writes = [write for write in writes if history.topic_of(write.text) in self._topics]
        final = replace(final, texts=[text for text in final.texts if history.topic_of(text) in self._topics])
        reads = [replace(read, texts=list(filter(self._is_plain, read.texts))) for read in (*self._reads, final)]
        if broken := {kind: number for kind, number in asdict(check(writes, reads).broken).items() if number}:
            yield f"{name}: {broken}"
        if self._false_alarms:
            yield f"{name} was told of a loss at {self._false_alarms[0]:.3f}, but had none"

    def missed(self, stored, acknowledged):
        """The problems of the reader by position, given the texts of the final log and all that were acknowledged."""
        for text, sent in self._history.sent.items():
            if sent.topic in self._topics and text not in self._polled:
                was_told = self._truncated_s >= self._history.expires_s(text, sent.lowest_id, sent.at_s)
                if text in stored or (text in acknowledged and not was_told):
                    yield f"a reader of {self._topics} by position missed {text}, and was not told"
            if sent.topic in self._topics and text in stored and text[:VALUE_CHARACTERS] not in self._matched:
                yield f"a watch of {self._topics} missed {text}"

    def _is_plain(self, text):
        return text not in self._history.keyed and not text.startswith(SHORT_LIVED)


def problems(simulation):
    """The messages that a read, a disk or the bucket has in another topic than they were sent to."""
    history = simulation.history
    yield from history.misplaced[:3]
    if any(topic == AUDIT for *_, topic in history.cutoffs):
        yield "retention has decided on a topic without limits"
    places = {"the bucket": simulation.store.ever} if simulation.store else {}
    for address, node in simulation.nodes.items():
        places[address] = node.disk.tables.folder.files
        yield from moved(address, node.disk.tables, history)
    for place, files in places.items():
        for name, data in files.items():
            if name.endswith(".parquet") and not is_internal(topic_of(name)):
                topics = Counter(history.topic_of(text) for text in _texts_in(data))
                if topics.keys() - {topic_of(name)}:
                    yield f"{name} in {place} has messages of {dict(topics)}"


def moved(place, tables, history):
    """A problem if a journal has messages in another topic than they were sent to."""
    records = [stored.record for stored in tables.view().within(None).between("", ABOVE_ALL)]
    if texts := [record.msg for record in records if record.topic != history.topic_of(record.msg)]:
        yield f"{place} has {texts[:3]} in another topic"


@lru_cache(maxsize=256)
def _texts_in(data):
    return pq.ParquetFile(pa.BufferReader(data)).read(["msg"], use_threads=False)["msg"].to_pylist()
