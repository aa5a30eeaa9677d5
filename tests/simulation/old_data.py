"""Load on history (backfills, late retries, imports, erasures, readers), and the verdict on each of its answers."""

import asyncio
import itertools
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec.structs import replace

from common import ids
from common.errors import NotErasableError, UnavailableError, UnreachableError
from common.protocol.log_message import Message
from common.protocol.packed_batch import topic_counts_of
from common.protocol.requests_and_replies import Append, Appended, Erase, Erased, Page, Read
from common.protocol.search import Search
from common.query.grouping.time_buckets import ALL_MS
from common.query.protocol.summary_requests import Classified, Classify, Count, Counted
from common.topics import includes, key_prefix
from facade.query.client.parallel_scans import rest_of
from nodes.storage.value_types import HOUR_MS
from tests.chaos.checker import WriteOutcome
from tests.simulation.cluster import AUDIT, DEBUG, EPOCH_MS, NEVER, SHORT_LIVED
from tests.support.nodes.journals import packed_of

PREFIX = f"{SHORT_LIVED}line "
DAY_BEGINS_MS = EPOCH_MS - 72 * HOUR_MS  # of the time that is backfilled
HOURS = 4  # its duration
OLD_MS = EPOCH_MS - 48 * HOUR_MS  # no other load dates its messages before this time, so counts up to it are known
STRAGGLER_MS = 1_000_000_000_000  # in 2001
# For scans that are too short for the nodes to suggest cuts.
CUTS = tuple(ids.first_id(DAY_BEGINS_MS + minutes * 60_000) for minutes in (50, 120, 170))
WORDS = ("alpha", "beta", "gamma")


@dataclass
class Line:
    """What clients did with one text.

    Attributes:
        time_ms: the time in its ids.
        sent: when each of its ids was first sent; a retry of a keyed line has a new one.
        stored_as, stored_s: the id and the time of the first acknowledgement.
        is_uncertain: an attempt failed, so it may have several records.
        is_imported: one of its ids was sent again without a key.
        erasing_s, erased_s: when an erasure was first sent, and when one was first acknowledged.
    """

    text: str
    fields: str
    topic: str
    key: str
    time_ms: int
    sent: dict = field(default_factory=dict)
    stored_as: str = ""
    stored_s: float = NEVER
    is_uncertain: bool = False
    is_imported: bool = False
    erasing_s: float = NEVER
    erased_s: float = NEVER

    @property
    def sent_s(self):
        return min(self.sent.values())

    @property
    def is_acknowledged(self):
        return bool(self.stored_as)


class Answer(NamedTuple):
    """A complete answer about the lines from `first_ms` to before `end_ms` in some topics that contain a word.

    Attributes:
        counts: by text; with a `step_ms`, by the start of the step.
    """

    kind: str
    began_s: float
    ended_s: float
    first_ms: int
    end_ms: int
    counts: Counter
    word: str = ""
    step_ms: int = 0
    topics: tuple | None = None


class OldData:
    """Writes, erases and reads history in a simulation with an archive.

    Attributes:
        lines: by text.
        failed: (kind, begin, end) of each request that no node has answered.
        flooded: the topic of `flood`.
    """

    def __init__(self, simulation):
        self.simulation, self.world, self.history = simulation, simulation.world, simulation.history
        self.lines, self.failed, self.flooded = {}, [], ""
        self._answers, self._keyed_batches, self._export = [], [], []
        self._numbers = Counter()  # of the lines in each topic; topics use the same keys
        self._broken = []  # the problems that nothing excuses
        self._unknown = []  # (line, time) of each erasure that found no message
        self._divided = []  # the lines whose retries were answered with another id

    def clients(self):
        """The mean pause in seconds, and the work, of each client."""
        writers = [(1.2, self.backfill), (1.2, self.ship), (1.5, self.retry), (1.5, self.import_), (0.7, self.erase)]
        writers += [(2.0, self.erase_by_query)] * (len(self.simulation.topics) > 1)
        return [*writers, (0.8, self.page), (0.8, self.count)]

    def begin(self, work, number, done):
        """Let one of the facades do some work, and call `done`."""

        async def attempt():
            began_s = self.world.now_s
            try:
                await work(facade)
            except UnavailableError:
                self.failed.append((work.__name__, began_s, self.world.now_s))

        facade = self.simulation.facades[number % 2]
        facade.begin(attempt(), done)

    # Writers

    async def backfill(self, facade):
        """Send the lines of one host, which cover the same hours as those of the other hosts."""
        chance = self.world.random
        times = sorted(DAY_BEGINS_MS + chance.randrange(HOURS * HOUR_MS) for _ in range(chance.randint(8, 28)))
        is_keyed, half = chance.random() < 0.4, len(times) // 2
        await self._send(facade, self._new_lines(times[:half], is_keyed=is_keyed))
        await self._send(facade, self._new_lines(times[half:], is_keyed=is_keyed))

    async def ship(self, facade):
        """Send a batch of present lines."""
        chance = self.world.random
        times = [self.simulation.now_ms()] * chance.randint(4, 12)
        await self._send(facade, self._new_lines(times, is_keyed=chance.random() < 0.4))

    async def flood(self, facade):
        """Send half a segment of present lines into the topic `flooded`, and two into any topic, in one batch."""
        times = [self.simulation.now_ms()] * (self.simulation.sizes.segment_rows // 2)
        lines = self._new_lines(times, is_keyed=False, topic=self.flooded)
        await self._send(facade, lines + self._new_lines(times[:2], is_keyed=False))

    async def retry(self, facade):
        """Send an earlier keyed batch again, with new ids."""
        if self._keyed_batches:
            await self._send(facade, self.world.random.choice(self._keyed_batches))

    async def import_(self, facade):
        """Send some exported messages again, with their ids and without their keys."""
        if entries := self.world.random.sample(self._export, min(len(self._export), 8)):
            lines = [self.lines[entry.msg] for entry in entries]
            for line in lines:
                line.is_imported = True
            if len({line.topic for line in lines}) == 1:
                request = Append(entries=(), packed=packed_of(entries), topic=lines[0].topic)
            else:
                request = Append(entries=tuple(entry._replace(node="") for entry in entries))
            await self._append(facade, request, lines)

    async def erase(self, facade):
        """Erase an acknowledged line of any age."""
        if stored := [line for line in self.lines.values() if line.stored_as and line.topic != AUDIT]:
            line, began_s = self.world.random.choice(stored), self.world.now_s
            line.erasing_s = min(line.erasing_s, began_s)
            if (await facade.ask(Erase(id=line.stored_as), Erased)).known:
                line.erased_s = min(line.erased_s, self.world.now_s)
            else:
                self._unknown.append((line, began_s))

    async def erase_by_query(self, facade):
        """Search some lines and erase them in bulk, as a facade does. If one is in AUDIT, all of them must stay."""
        chance, (first_ms, _) = self.world.random, self._some_range()
        topics, search = chance.choice((None, ("", DEBUG), ("", DEBUG))), Search(chance.choice(WORDS))
        page = await facade.ask(Read(after=ids.last_id(first_ms), limit=8, search=search, topics=topics), Page)
        lines = [self.lines[entry.msg] for entry in page.entries]
        request = Erase(ids=tuple(entry.id for entry in page.entries), topics=topics)
        if any(line.topic == AUDIT for line in lines):
            with suppress(NotErasableError):
                await facade.ask(request, Erased)
                self._broken.append(f"a bulk erasure in {AUDIT} was not refused")
            return
        for line in lines:
            line.erasing_s = min(line.erasing_s, self.world.now_s)
        await facade.ask(request, Erased)
        for line in lines:
            if self._expires_s(line) == NEVER:  # else it may have been gone already, and an import may bring it back
                line.erased_s = min(line.erased_s, self.world.now_s)

    def _new_lines(self, times, *, is_keyed, topic=None):
        """Lines of one topic, or of several if they will be sent as a list."""
        chance, lines, topic = self.world.random, [], self.simulation.draw_topic() if topic is None else topic
        for time_ms in times:
            if is_keyed and len(times) % 4 == 0:
                topic = self.simulation.draw_topic()
            number, is_straggler = len(self.lines), chance.randrange(40) == 0
            text = f"{PREFIX}{number} {chance.choice(WORDS)}"
            key = (key_prefix(topic) + _key(self._numbers[topic])) * is_keyed
            self._numbers[topic] += 1
            fields = self.simulation.fields_of(text)
            self.lines[text] = Line(text, fields, topic, key, STRAGGLER_MS + number if is_straggler else time_ms)
            lines.append(self.lines[text])
        self._keyed_batches += [lines] * is_keyed
        return lines

    async def _send(self, facade, lines):
        now_ms, topic = self.simulation.now_ms(), lines[0].topic
        entries = tuple(
            Message(self.simulation.new_id(now_ms - line.time_ms), line.text, line.fields, line.key, topic=line.topic)
            for line in lines
        )
        for line, entry in zip(lines, entries, strict=True):
            line.is_uncertain |= bool(line.sent) and not line.stored_as
            line.sent[entry.id] = self.world.now_s
        if lines[0].key and len(lines) % 2:
            keys = tuple(line.key for line in lines)
            request = Append(
                entries=(), packed=packed_of(entries), keys=keys, topic=topic, arrived_ms=now_ms, fresh=True
            )
        elif lines[0].key:
            request = Append(entries=entries, arrived_ms=now_ms, fresh=True)
        elif len(runs := topic_counts_of(line.topic for line in lines)) > 1:
            request = Append(entries=(), packed=packed_of(entries), runs=runs, fresh=True)
        else:
            request = Append(entries=(), packed=packed_of(entries), topic=topic, fresh=True)
        reply = await self._append(facade, request, lines)
        stored_as = reply.stored_as or [entry.id for entry in entries]
        for place, line in enumerate(lines):
            if place in reply.conflicts:
                self._broken += [f"{line.text} was refused"] * (line.erasing_s == NEVER)
            elif not line.stored_as:
                line.stored_as, line.stored_s = stored_as[place], self.world.now_s
            elif stored_as[place] != line.stored_as and not line.is_uncertain:
                # A node that catches up after retention has removed a message does not learn its key.
                line.is_uncertain = self._expires_s(line) < NEVER
                self._divided.append(line)

    async def _append(self, facade, request, lines):
        failures = []
        try:
            return await facade.ask(request, Appended, failures)
        finally:
            for line in lines:
                line.is_uncertain |= not all(isinstance(failure, UnreachableError) for failure in failures)

    # Readers

    async def page(self, facade):
        """Page through a range in either direction, with or without a search."""
        chance = self.world.random
        first_ms, end_ms = chance.choice((self._some_range(), self._some_range(), (1, 2 * EPOCH_MS)))
        word, limit = chance.choice(("", chance.choice(WORDS))), chance.choice((25, 1_000))
        topics = self.simulation.draw_selection()
        await self._page(facade, first_ms, end_ms, word, limit, newest_first=chance.random() < 0.5, topics=topics)

    async def count(self, facade):
        """Count a range by whole hours, which are precomputed, or by a scan."""
        chance = self.world.random
        kinds = ((HOUR_MS, ""), (HOUR_MS, ""), (HOUR_MS // 2, ""), (HOUR_MS, chance.choice(WORDS)))
        topics = self.simulation.draw_selection()
        await self._count(facade, *chance.choice((self._some_range(), (1, OLD_MS))), *chance.choice(kinds), topics)

    def read_at_rest(self):
        """Page and count all of history, when nothing changes any more."""

        async def read_all(facade):
            await self._page(facade, 1, OLD_MS, "", 1_000, newest_first=False)
            await self._count(facade, 1, OLD_MS, HOUR_MS, "")
            await self._count(facade, 1, OLD_MS, HOUR_MS, PREFIX)

        self.begin(read_all, 0, lambda: None)

    def _some_range(self):
        first_ms = DAY_BEGINS_MS + self.world.random.randrange(HOURS * HOUR_MS)
        return first_ms, first_ms + self.world.random.randrange(1, 2 * HOUR_MS)

    async def _page(self, facade, first_ms, end_ms, word, limit, *, newest_first, topics=None):
        began_s = self.world.now_s
        bounds = {"after": ids.last_id(first_ms - 1), "before": ids.first_id(end_ms)}
        request = Read(limit=limit, newest_first=newest_first, search=Search(word), topics=topics, **bounds)
        entries = [entry for page in await _scan(facade, request, Page) for entry in page.entries]
        ordered = [entry.id for entry in entries]
        if ordered != sorted(set(ordered), reverse=newest_first):
            self._broken.append(f"pages from {began_s:.3f} had an id twice, or were out of order")
        entries = [entry for entry in entries if entry.msg.startswith(PREFIX)]
        self._export = entries or self._export
        counts = Counter(entry.msg for entry in entries)
        self._answers.append(Answer("pages", began_s, self.world.now_s, first_ms, end_ms, counts, word, 0, topics))

    async def _count(self, facade, first_ms, end_ms, step_ms, word, topics=None):
        began_s, counts, after = self.world.now_s, Counter(), ids.last_id(first_ms - 1)
        request = Count(step_ms=step_ms, after=after, before=ids.first_id(end_ms), search=Search(word), topics=topics)
        for reply in await _scan(facade, request, Counted):
            counts.update({begin_ms: messages for begin_ms, messages, _ in reply.steps})
        kind = "a scan" if request.needs_scan else "a count"
        self._answers.append(Answer(kind, began_s, self.world.now_s, first_ms, end_ms, counts, word, step_ms, topics))
        if self.simulation.sizes.kinds:
            began_s = self.world.now_s
            request = Classify(after=after, before=request.before, search=request.search, topics=topics, kinds=True)
            replies = await _scan(facade, replace(request, dated=False), Classified)
            total = Counter({0: sum(form.messages for reply in replies for form in reply.forms)})
            ended_s = self.world.now_s
            self._answers.append(Answer("kinds", began_s, ended_s, first_ms, end_ms, total, word, ALL_MS, topics))

    # Verdict

    def problems(self, excused_until, *, was_split):
        """The broken promises.

        Args:
            excused_until: tells the end of the split in which a moment lies, or 0.
            was_split: two replicas may have decided about one key.
        """
        lines = [line for line in self.lines.values() if line.sent]
        expires_s = {line.text: self._expires_s(line) for line in lines}

        def bounds(line, began_s, ended_s):
            """The fewest and the most times that a read may show a line."""
            is_due = max(line.stored_s, excused_until(line.stored_s)) < began_s
            fewest = is_due and ended_s < min(line.erasing_s, expires_s[line.text])
            most = sum(sent_s <= ended_s for sent_s in line.sent.values())
            most = most if was_split or line.is_uncertain else min(most, 1)
            # An id that is imported after it has expired has no key any more, so nothing links it with its twin.
            is_unlinked = most > 1 and line.is_imported and expires_s[line.text] < NEVER
            is_erased = max(line.erased_s, excused_until(line.erased_s)) < began_s
            return fewest, 0 if is_erased and not is_unlinked else most, is_unlinked

        for answer in self._answers:
            yield from itertools.islice(_misfits(answer, lines, bounds), 1)
        final, now_s = Counter(next(iter(self.simulation.nodes.values())).disk.tables.texts), self.world.now_s
        for line in lines:
            fewest, most, is_unlinked = bounds(line, now_s, now_s)
            if not fewest <= final[line.text] <= (most if is_unlinked else min(most, 1)):
                yield f"{line.text} is stored {final[line.text]} times"
            was_told = self.history.truncated_s >= expires_s[line.text]
            is_due = final[line.text] or (line.stored_as and line.erasing_s == NEVER and not was_told)
            if is_due and line.text not in self.history.polled:
                yield f"a reader by position missed {line.text}, and was not told"
        for line, asked_s in self._unknown:
            if expires_s[line.text] == NEVER and excused_until(line.stored_s) < asked_s:
                yield f"{line.text} could not be erased"
        if not was_split:
            yield from (f"{line.text} was answered with two ids" for line in self._divided if not line.is_uncertain)
            yield from self._repeats(expires_s)
        yield from self._broken
        yield from self._disagreement(final)

    def refusals(self):
        """The requests that failed without an excuse, if only the bucket had faults."""
        history, store = self.history, self.simulation.store
        outcomes = [write.outcome for write in history.writes]
        outcomes += [outcome for answers in history.keyed.values() for *_, outcome in answers]
        if any(outcome is not WriteOutcome.OK for outcome in outcomes):
            yield "a post failed, although only the bucket did"
        yield from (f"the key of {line.text} was forgotten" for line in self._divided)
        for kind, began_s, ended_s in self.failed:
            if kind in ("backfill", "ship", "retry") or not store.was_away(began_s, ended_s):
                yield f"`{kind}` failed at {began_s:.3f}, although it needed no bucket that was away"

    def _expires_s(self, line):
        """When retention first decided on one of the ids of a line that had been sent."""
        return self.history.expires_s(line.text, min(line.sent), line.sent_s)

    def _repeats(self, expires_s):
        """Nodes agree on the first record of a line that was sent without a failure, so it is delivered once."""
        has_damage = any("loses a segment" in fault for fault in self.simulation.faults)
        for text, began_s, ended_s in self.history.repeats:
            line, is_readable = (
                self.lines.get(text),
                not (has_damage or self.simulation.store.was_away(began_s, ended_s)),
            )
            if line and is_readable and not line.is_uncertain and ended_s < expires_s[text]:
                yield f"a reader by position got {text} twice"

    def _disagreement(self, final):
        """Compare the answers of `read_at_rest` with the disks."""
        if any(kind == "read_all" for kind, *_ in self.failed):
            yield "history cannot be read at rest"
            return
        pages, *counts = [answer for answer in self._answers if answer.kind != "kinds"][-3:]
        if all(at_s < pages.began_s - 1 for at_s, *_ in self.history.cutoffs):
            old = Counter({text: final[text] for text, line in self.lines.items() if line.time_ms < OLD_MS})
            hours = Counter(self.lines[text].time_ms // HOUR_MS * HOUR_MS for text in old.elements())
            if pages.counts != old or any(answer.counts != hours for answer in counts):
                yield "pages, counts and disks disagree at rest"


async def _scan(facade, request, expect):
    """All replies to a read, in order. A scan that ends early is divided, and its parts run at the same time."""
    replies, rest = [], [request]
    while len(rest) == 1:
        replies.append(reply := await facade.ask(replace(rest[0], scanners=2 * request.needs_scan), expect))
        rest = rest_of(rest[0], replace(reply, cuts=reply.cuts or CUTS * request.needs_scan))
    for outcome in await asyncio.gather(*(_scan(facade, part, expect) for part in rest), return_exceptions=True):
        if isinstance(outcome, BaseException):
            raise outcome
        replies += outcome
    return replies


def _misfits(answer, lines, bounds):
    """The texts or steps of which an answer has too few or too many."""
    fewest, most = Counter(), Counter()
    for line in lines:
        is_wanted = answer.word in line.text and includes(answer.topics, line.topic)
        if is_wanted and answer.first_ms <= line.time_ms < answer.end_ms:
            group = line.time_ms // answer.step_ms * answer.step_ms if answer.step_ms else line.text
            low, high, _ = bounds(line, answer.began_s, answer.ended_s)
            fewest[group] += low
            most[group] += high
    for group in {**most, **answer.counts}:
        if not fewest[group] <= answer.counts[group] <= most[group]:
            yield (
                f"{answer.kind} from {answer.began_s:.3f} to {answer.ended_s:.3f} had {answer.counts[group]} "
                f"of {group}, not {fewest[group]} to {most[group]}"
            )


def _key(number):
    """Alternating runs of keys that are in a series, as those of the Python client, and of other ones."""
    return f"{number // 16:032x}{number:08x}" if number // 32 % 2 else f"line-{number}"
