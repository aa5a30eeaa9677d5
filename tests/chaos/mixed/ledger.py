"""The checker of the mixed workload: it records what clients have sent, and judges each answer when it arrives.

Every message has a number, from which its content follows, so the ledger stores no texts. A read must show a message
that was acknowledged before the read began, unless its erasure has begun or retention may have removed it.

Retention removes the oldest messages, so the newest ones that surely fit into the limit are safe from it. The time that
separates them from the rest is the *horizon*. Each topic has its own, and that of a topic without a limit never moves.
"""

import base64
import bisect
import collections
import functools
import hashlib
import heapq
import itertools
import math
import threading
import time
from dataclasses import dataclass, field
from typing import NamedTuple

from common import ids
from common.topics import DEFAULT

# The share of the size limit that the newest messages may count on. The rest allows for the footers of small files.
PROTECTED_SHARE = 0.8
MESSAGE_BYTES = 80  # allowance for a sealed message besides its random bytes
ARRIVAL_MS = 60_000  # limit on the time from sending an undated message until the facade gives it an id
DELIVERY_S = 10.0  # after which a consumer that has caught up must have received an acknowledged message
MASS_LOSS = 20  # if a page lacks this many of the oldest protected messages, retention has removed them
WORDS = 16  # distinct search words; each text starts with one
EXAMPLES = 3  # that are kept for each kind of violation


@dataclass(slots=True, eq=False)
class Entry:
    """A message that was sent. Times that end in `_s` are monotonic, and infinite until the event has happened.

    Attributes:
        time_ms: the time of its id; for an undated message without a known id, the time of sending.
        random_bytes: the size of the incompressible part of its text.
        padding: the number of dots at the end of its text, which take no space once they are sealed.
        key_number: its place in its topic, so that all topics use the same keys.
        stored_s: when it was first acknowledged or shown.
        erasing_s, erased_s: when its erasure was first requested, and when it was acknowledged.
    """

    number: int
    host: str
    time_ms: int
    is_dated: bool
    is_keyed: bool
    random_bytes: int
    sent_s: float
    topic: str = DEFAULT
    key_number: int = 0
    padding: int = 0
    id: str = ""
    stored_s: float = math.inf
    erasing_s: float = math.inf
    erased_s: float = math.inf

    @property
    def word(self):
        return word_of(self.number)

    @property
    def text(self):
        noise = hashlib.shake_128(str(self.number).encode()).digest(self.random_bytes)
        return self.word + base64.b64encode(noise).decode() + "." * self.padding

    @property
    def fields(self):
        return {"n": self.number, "host": self.host}

    @property
    def key(self):
        number = self.key_number
        in_series = f"{number // 1_000:032x}{number:08x}"  # as the Python client makes them
        return (in_series if number // 500 % 2 else f"key-{number}") if self.is_keyed else None

    def __str__(self):
        return f"message {self.number} of {self.host} in {self.topic} ({self.id or 'no id'})"


class Query(NamedTuple):
    """What a read asks for: the times [from_ms, to_ms), and optionally one host, one word and some topics."""

    from_ms: int = 0
    to_ms: int = ids.HIGHEST_MS
    host: str = ""
    word: str = ""
    topics: tuple = ()

    def matches(self, entry):
        """True if an entry passes the filters; its time is not compared."""
        is_in_topics = not self.topics or entry.topic in self.topics
        return is_in_topics and self.host in ("", entry.host) and self.word in ("", entry.word)


class Horizon:
    """Follows the newest messages of a topic that surely fit into its limit.

    Attributes:
        time_ms: retention may have removed the messages up to this time, but no later ones.
    """

    def __init__(self, limit_bytes):
        self.time_ms, self._spare_bytes = 0, PROTECTED_SHARE * limit_bytes
        self._protected, self._sizes = [], {}  # a heap of (time_ms, number), and the bytes by number

    def reserve(self, entry):
        """Count an entry against the limit, and advance until the rest fits."""
        if entry.time_ms > self.time_ms:
            heapq.heappush(self._protected, (entry.time_ms, entry.number))
            self._sizes[entry.number] = entry.random_bytes + MESSAGE_BYTES
            self._spare_bytes -= self._sizes[entry.number]
        while self._spare_bytes < 0:
            oldest_ms, number = heapq.heappop(self._protected)
            self.time_ms = max(self.time_ms, oldest_ms)
            self.release(number)

    def release(self, number):
        """Stop counting an entry."""
        self._spare_bytes += self._sizes.pop(number, 0)


@dataclass
class Consumer:
    """What the consumer by position of some topics has got.

    Attributes:
        checked: for how many of the stored entries, in the order of storing, it has been checked.
        truncated_s: when it was last told of a gap.
    """

    received: set = field(default_factory=set)
    checked: int = 0
    truncated_s: float = -math.inf


def word_of(number):
    """The search word of a message. Its brackets occur nowhere else in a text."""
    return f"[w{number % WORDS}]"


def _locked(method):
    @functools.wraps(method)
    def call(self, *arguments, **options):
        with self.lock:
            return method(self, *arguments, **options)

    return call


class Ledger:
    """All messages of a run, and the broken promises. Threads may share it.

    Args:
        limits: the size limit of retention in bytes, by topic; infinity for none.
        clock: returns monotonic seconds.
        announce: is called with the kind and the description of the first EXAMPLES violations of each kind.

    Attributes:
        entries: all messages, by number.
        horizons: by topic.
        violations, examples: the number of violations of each kind, and some descriptions.
        tally: the number of judged answers of each kind.
    """

    def __init__(self, limits, *, clock=time.monotonic, announce=lambda _kind, _text: None):
        self.lock, self._clock, self._announce = threading.RLock(), clock, announce
        self.entries, self.horizons = [], {topic: Horizon(limit) for topic, limit in limits.items()}
        self.violations, self.examples = collections.Counter(), collections.defaultdict(list)
        self.tally = collections.Counter()
        self._timeline = []  # sorted (time_ms, number) of all entries
        self._stored = []  # the entries in the order in which they were first acknowledged or shown
        self._sizes = collections.Counter()  # the number of entries in each topic
        self._consumers = collections.defaultdict(Consumer)  # by their topics
        self._reported = set()

    @_locked
    def violate(self, kind, description, entry=None):
        """Record a broken promise; each kind counts once for an entry."""
        if entry:
            if (kind, entry.number) in self._reported:
                return
            self._reported.add((kind, entry.number))
            age = f", stored {self._clock() - entry.stored_s:.1f} s ago" if entry.stored_s < math.inf else ""
            description = f"{description}: {entry}{age}"
        self.violations[kind] += 1
        if len(self.examples[kind]) < EXAMPLES:
            self.examples[kind].append(description)
            self._announce(kind, description)

    @_locked
    def note(self, what, count=1):
        """Add to the tally."""
        self.tally[what] += count

    # Writes

    @_locked
    def new(self, host, time_ms, random_bytes, *, is_dated=True, is_keyed=False, topic=DEFAULT, padding=0):
        """Record a message that is about to be sent."""
        entry = Entry(len(self.entries), host, time_ms, is_dated, is_keyed, random_bytes, self._clock(), topic)
        entry.key_number, entry.padding = self._sizes[topic], padding
        self._sizes[topic] += 1
        self.entries.append(entry)
        bisect.insort(self._timeline, (time_ms, entry.number))
        self.horizons[topic].reserve(entry)
        return entry

    @_locked
    def acknowledged(self, entry, message_id):
        """Judge the id with which a write, or a retry with its key, was answered."""
        self.tally["acknowledged"] += 1
        self._identify(entry, message_id)

    @_locked
    def erasing(self, entry):
        """Record that an erasure is about to be requested."""
        entry.erasing_s = min(entry.erasing_s, self._clock())

    @_locked
    def erased(self, entry):
        """Record that an erasure was acknowledged."""
        self.tally["erasures"] += 1
        entry.erased_s = min(entry.erased_s, self._clock())
        self.horizons[entry.topic].release(entry.number)

    # Reads. `began_s` is the time just before the request was sent.

    def is_protected(self, entry):
        """True if retention must not have removed an entry."""
        return entry.time_ms > self.horizons[entry.topic].time_ms

    @_locked
    def is_required(self, entry, began_s):
        """True if a read that has just ended had to show an entry."""
        return entry.stored_s < began_s and entry.erasing_s == math.inf and self.is_protected(entry)

    @_locked
    def by_id(self, entry, message, began_s):
        """Judge a read of one message; `message` is None for a 404."""
        self.tally["reads by id"] += 1
        if message is None:
            if self.is_required(entry, began_s):
                self.violate("missing", "404", entry)
        elif self._shown([message], began_s, "a read by id") not in ([entry], []):
            self.violate("altered", "a read by id shows another message", entry)

    @_locked
    def page(self, query, messages, began_s, *, after=None, following=None, descending=False, replica=""):
        """Judge a page.

        Args:
            query: what was asked for.
            messages: the page, as dicts with `id`, `msg`, `fields` and perhaps `topic`.
            began_s: when it was requested.
            after: the cursor of the request; None for the first page.
            following: the cursor in the response; None for the last page.
            descending: True if the newest message comes first.
            replica: the name of the node if it was asked directly.
        """
        self.tally["pages"] += 1
        source = f"a page of {replica}" if replica else "a page"
        shown, order = self._shown(messages, began_s, source), [message["id"] for message in messages]
        if order != sorted(order, reverse=descending):
            self.violate("disorder", f"{source} is not sorted by id")

        def is_covered(entry):
            if descending:
                return (not after or entry.id < after) and (not following or entry.id >= following)
            return (not after or entry.id > after) and (not following or entry.id <= following)

        for entry in shown:
            if not (query.from_ms <= entry.time_ms < query.to_ms and query.matches(entry) and is_covered(entry)):
                self.violate("unwanted", f"{source} shows what was not asked for", entry)
        low, high = (following, after) if descending else (after, following)
        from_ms = max(query.from_ms, ids.time_ms(low) if low else 0)
        to_ms = min(query.to_ms, ids.time_ms(high) + 1 if high else ids.HIGHEST_MS)
        required = self._required(query._replace(from_ms=from_ms, to_ms=to_ms), began_s)
        present = set(shown)
        lacking = [entry for entry in required if entry not in present and is_covered(entry)]
        for topic in {entry.topic for entry in lacking}:
            self._blame_retention(topic, lacking, began_s)
        for entry in lacking:
            if self.is_protected(entry):
                self.violate("replica" if replica else "missing", f"{source} lacks", entry)

    @_locked
    def count(self, query, total, began_s):
        """Judge the number of messages that match a query."""
        self.tally["counts"] += 1
        least = sum(1 for _ in self._required(query, began_s))
        most = sum(
            entry.time_ms >= query.from_ms or not (entry.id or entry.is_dated)
            for entry in self._between(query.from_ms - ARRIVAL_MS, query.to_ms)
            if query.matches(entry) and entry.erased_s >= began_s
        )
        if not least <= total <= most:
            self.violate("miscounted", f"{total} messages instead of {least} to {most} for {query}")

    @_locked
    def consumed(self, page, began_s, *, topics=(), is_first=False, delivery_s=DELIVERY_S):
        """Judge a page of the consumer of some topics, or of all: a dict with `messages`, `more` and `truncated`."""
        self.tally["pages by position"] += 1
        consumer, query = self._consumers[topics], Query(topics=topics)
        source = f"the consumer of {', '.join(topics) or 'all topics'}"
        if is_first:  # nobody is told of what expired before the first read
            consumer.truncated_s = self._clock()
        if page.get("truncated"):
            self.tally["truncated"] += 1
            consumer.truncated_s = self._clock()
            if all(map(self.is_protected, filter(query.matches, self.entries))):
                self.violate("misled", f"{source} is told of a loss, but retention may not have removed anything")
        for entry in self._shown(page["messages"], began_s, source, may_repeat=True):
            consumer.received.add(entry)
            if not query.matches(entry):
                self.violate("unwanted", f"{source} gets", entry)
        for entry in () if page["more"] else self._stored[consumer.checked :]:
            if entry.stored_s >= began_s - delivery_s:
                break
            consumer.checked += 1
            has_expired = not self.is_protected(entry) and entry.sent_s < consumer.truncated_s
            if query.matches(entry) and not (entry in consumer.received or has_expired or entry.erasing_s < math.inf):
                self.violate("skipped", f"{source} has caught up without", entry)

    @_locked
    def choose(self, chance, from_ms=0, to_ms=ids.HIGHEST_MS):
        """A random stored entry with a time in [from_ms, to_ms); None if the draw finds none."""
        start, end = (bisect.bisect_left(self._timeline, (ms,)) for ms in (from_ms, to_ms))
        entry = self.entries[self._timeline[chance.randrange(start, end)][1]] if start < end else None
        return entry if entry and entry.stored_s < math.inf else None

    def _between(self, from_ms, to_ms):
        start, end = (bisect.bisect_left(self._timeline, (ms,)) for ms in (from_ms, to_ms))
        return (self.entries[number] for _, number in self._timeline[start:end])

    def _required(self, query, began_s):
        lowest_ms = min(self.horizons[topic].time_ms for topic in query.topics or self.horizons)
        candidates = self._between(max(query.from_ms, lowest_ms + 1), query.to_ms)
        return (entry for entry in candidates if query.matches(entry) and self.is_required(entry, began_s))

    def _blame_retention(self, topic, lacking, began_s):
        """If the oldest protected messages of a topic are all gone, report that once, and move its horizon."""
        gone = list(itertools.takewhile(set(lacking).__contains__, self._required(Query(topics=(topic,)), began_s)))
        if len(gone) >= MASS_LOSS:
            self.violate("overcut", f"the oldest {len(gone)} messages that fit into the limit are gone, to", gone[-1])
            self.horizons[topic].time_ms = gone[-1].time_ms

    def _shown(self, messages, began_s, source, *, may_repeat=False):
        """Judge the content of an answer; returns the entries of its messages."""
        shown = {}
        for message in messages:
            number = message.get("fields", {}).get("n")
            if not isinstance(number, int) or not 0 <= number < len(self.entries):
                self.violate("phantom", f"{source} shows {str(message)[:200]}")
                continue
            entry = self.entries[number]
            if (message["msg"], message["fields"]) != (entry.text, entry.fields):
                self.violate("altered", f"{source} shows other content for", entry)
            if (topic := message.get("topic", DEFAULT)) != entry.topic:
                self.violate("moved", f"{source} shows in {topic}", entry)
            if entry.erased_s < began_s:
                self.violate("unerased", f"{source} shows, {began_s - entry.erased_s:.1f} s after its erasure", entry)
            if number in shown and not may_repeat:
                self.violate("duplicate", f"{source} shows twice", entry)
            self._identify(entry, message["id"])
            shown[number] = entry
        return list(shown.values())

    def _identify(self, entry, message_id):
        """Record that an entry is stored under an id."""
        if message_id != entry.id:
            # A retry of a keyed message that has expired stores it again, possibly under a new id.
            if entry.id and (self.is_protected(entry) or not entry.is_keyed):
                self.violate("duplicate", f"{message_id} is a second id of", entry)
                return
            entry.id = message_id
            if (time_ms := ids.time_ms(message_id)) != entry.time_ms:
                if entry.is_dated:
                    self.violate("altered", f"the id does not have the time {entry.time_ms}", entry)
                del self._timeline[bisect.bisect_left(self._timeline, (entry.time_ms, entry.number))]
                bisect.insort(self._timeline, (time_ms, entry.number))
                entry.time_ms = time_ms
        if entry.stored_s == math.inf:
            entry.stored_s = self._clock()
            self._stored.append(entry)
