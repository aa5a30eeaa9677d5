"""A journal answers each read as if only the request's topics existed."""

import itertools
import math
import random
from collections import Counter

import pytest
from msgspec.structs import replace

from common import ids
from common.errors import StoreError
from common.protocol.log_message import Message, canonical
from common.protocol.packed_batch import Packed
from common.protocol.replication import PackedRecords
from common.protocol.requests_and_replies import Read, ReadSince
from common.protocol.search import NO_SEARCH
from common.query.grouping.group_by_dimensions import values_of
from common.query.grouping.time_buckets import ALL_MS
from common.query.protocol.search import Matcher, encoded_search
from common.query.protocol.summary_requests import Classify, Count, Survey
from common.query.syntax.parser import parse
from common.topics import includes, shown_name
from nodes.query.query_engine import Scanner
from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.journal import SqliteJournal
from nodes.storage.log import dividing_scans
from nodes.storage.segments import catalog, topic_sql_conditions
from nodes.storage.value_types import HOUR_MS, Range, SegmentLimits
from tests.support.nodes.journals import commit_own, range_of

START_MS = 497_000 * HOUR_MS
STORED = ("", "audit", "debug", "_own")
REQUESTED = [None, (), ("",), ("audit",), ("audit", "debug"), ("", "debug"), ("_own", "never"), STORED]
QUERIES = {  # with a naive test of the shown topic and the text
    "": lambda _topic, _text: True,
    "disk": lambda _topic, text: "disk" in text,
    "@topic=Audit": lambda topic, _text: topic == "audit",
    "@topic!=default": lambda topic, _text: topic != "default",
    "@topic=de* -disk": lambda topic, text: topic.startswith("de") and "disk" not in text,
    "-(@topic=debug disk)": lambda topic, text: not (topic == "debug" and "disk" in text),
    '@topic~"^(audit|x)$" OR disk': lambda topic, text: topic == "audit" or "disk" in text,
    '| extract "<word> <_>" | @topic=default word=disk': lambda topic, text: topic == "default" and "disk" in text,
    '"@topic"=audit': lambda topic, _text: topic == "debug",
}


@pytest.fixture
def journal(tmp_path):
    """An empty journal with small blocks and segments, all of which get an index."""
    sizes = SegmentLimits(segment_rows=20, group_rows=8, block_rows=4, indexed_rows=0)
    journal = SqliteJournal(tmp_path / "x.sqlite", "test", "a:1", sizes=sizes, clock=lambda: START_MS / 1_000)
    journal.maintenance.sealing, journal.scan_s = True, math.inf
    yield journal
    journal.close()


def new_message(rng, topic):
    """A message within five hours. Only its topic has the name of its field; `debug` pretends to be `audit`."""
    message_id = ids.id_at((START_MS + rng.randrange(5 * HOUR_MS)) * 10**6, rng.getrandbits(40))
    fields = {f"in_{topic}": 1} | ({"@topic": "audit"} if topic == "debug" else {})
    return Message(message_id, f"{rng.choice(['disk', 'memory'])} full", canonical(fields), topic=topic)


async def fill(journal, rng, *, origins=(11, 12), rounds=3):
    """Commit rows and blocks of all topics, and seal all but the last round; returns the messages by arrival."""
    messages, sequences = [], Counter()
    for number in range(rounds):
        if number:
            await journal.engine.sealer.seal_all()
        for topic, is_packed in rng.sample(list(itertools.product(STORED, (False, True))), 2 * len(STORED)):
            origin, batch = rng.choice(origins), [new_message(rng, topic) for _ in range(6 if is_packed else 3)]
            after = sequences[origin]
            packed = PackedRecords(after + 1, Packed.of(*list(zip(*batch, strict=True))[:3], topic=topic))
            rows = range_of(batch, origin=origin, after=after)
            await journal.commit([Range(origin, after, rows.upto, packed) if is_packed else rows], None)
            sequences[origin] = rows.upto
            messages += batch
    return messages


async def since(journal, request):
    """One page by position."""
    return await Scanner(journal).since(request, await journal.engine.in_background(lambda log: log.vector), [])


async def replies(ask, request):
    """All replies of a scan."""
    found = [await ask(request)]
    while found[-1].next is not None:
        found.append(await ask(replace(request, **{"before" if request.newest_first else "after": found[-1].next})))
    return found


def with_topics(messages):
    """The id and the topic of each message."""
    return [(message.id, message.topic) for message in messages]


async def check_scans(journal, rng, expected, selection):
    """Compare pages, counts, fields and forms with some messages; returns the cursors in the replies."""
    newest_first = rng.random() < 0.5
    pages = await replies(Scanner(journal).scan, Read(after="", limit=30, newest_first=newest_first, **selection))
    assert with_topics(sorted(expected, reverse=newest_first)) == with_topics(m for p in pages for m in p.entries)

    steps = [
        step for r in await replies(Scanner(journal).scan, Count(step_ms=HOUR_MS, **selection)) for step in r.steps
    ]
    hours = Counter(ids.time_ms(message.id) // HOUR_MS * HOUR_MS for message in expected)
    assert hours == sum((Counter({step.begin_ms: step.messages}) for step in steps), Counter())

    counts, groups = (
        await replies(Scanner(journal).scan, Count(step_ms=ALL_MS, group=("@topic",), **selection)),
        Counter(),
    )
    for summary in (summary for reply in counts for summary in reply.summaries):
        groups.update({values_of(key)[0]: number for key, number in summary.values})
    assert Counter(shown_name(message.topic) for message in expected) == groups

    surveys = await replies(Scanner(journal).scan, Survey(**selection))
    names = {name for reply in surveys for name, _ in reply.fields} - {"@topic", "word"}
    assert {f"in_{message.topic}" for message in expected} == names

    forms = await replies(Scanner(journal).scan, Classify(**selection))
    assert len(expected) == sum(form.messages for reply in forms for form in reply.forms)
    return {reply.next for reply in (*pages, *surveys, *forms)} - {None}


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 1, 2])
async def test_reads_equal_those_of_a_log_with_only_the_requested_topics(journal, seed, monkeypatch):
    """In rows, blocks and files, with an erasure and cut-offs that are not applied yet."""
    rng = random.Random(seed)
    messages = await fill(journal, rng, origins=range(11, 13 + 7 * seed))
    until = sorted(messages)[len(messages) // 3].id
    erased = rng.choice([message for message in messages[:50] if message.id > until and message.topic == "audit"])
    plans = [await journal.plan_cutoffs(until, topic=topic) for topic in ("", "debug")]
    await commit_own(journal, list(itertools.chain(*plans)))
    await commit_own(journal, await journal.plan_erasure(erased.id))
    kept = {message.id for message in messages if message.id > until or message.topic not in ("", "debug")}
    kept.remove(erased.id)
    if seed == 2:
        for module in (topic_sql_conditions, catalog):
            monkeypatch.setattr(module, "FEW_TOPICS", 1)
    if seed == 1:  # a scan ends after each portion
        journal.scan_s = 0.0
        monkeypatch.setattr(dividing_scans, "FIRST_ROWS", 2)

    unfiltered = [(topics, "") for topics in REQUESTED]
    filtered = [(rng.choice(REQUESTED[4:]) if seed else None, query) for query in QUERIES if query]
    # Seed 0 reads all topics with each query. Seed 2 takes the path for many topics with each selection.
    for topics, query in [unfiltered[1::2] + filtered, unfiltered[::2] + filtered[1::3], unfiltered + filtered[::3]][
        seed
    ]:
        search = encoded_search(parse(query, has_topics=True)) if query else NO_SEARCH
        shown = [message for message in messages if message.id in kept and includes(topics, message.topic)]
        expected = [message for message in shown if QUERIES[query](shown_name(message.topic), message.msg)]
        assert expected == list(filter(Matcher(search).matches, shown))

        cursors = await check_scans(journal, rng, expected, {"search": search, "topics": topics})
        assert not cursors & {message.id for message in messages if not includes(topics, message.topic)}

        pages = [await since(journal, request := ReadSince(position="", limit=25, search=search, topics=topics))]
        while pages[-1].more:
            pages.append(await since(journal, replace(request, position=pages[-1].next)))
        assert with_topics(sorted(expected)) == with_topics(sorted(m for page in pages for m in page.entries))
        if not query:
            assert pages[-1].entries or not expected, "`more` was true for the messages of another topic"
            assert with_topics(sorted(shown)) == with_topics((await journal.read("", 1_000, topics=topics)).entries)
            assert with_topics(shown) == with_topics((await journal.arrivals(0, journal.last_arrival(), topics))[0])
            assert with_topics(sorted(shown)) == with_topics(await journal.get(kept, topics))


@pytest.mark.slow
async def test_only_retention_in_its_own_topics_tells_a_reader_of_a_loss(journal):
    """Also when no message of the topic is left, and only once."""
    rng = random.Random(0)
    starts = {topics: ReadSince(position="now", limit=1, topics=topics) for topics in (None, ("audit",), ("debug",))}
    await journal.commit([range_of([new_message(rng, "audit")], origin=5)], None)
    for topics, request in starts.items():
        starts[topics] = replace(request, position=(await since(journal, request)).next)
    messages = await fill(journal, rng, rounds=2)
    while cutoffs := await journal.plan_cutoffs(max(messages).id, topic="debug"):
        await commit_own(journal, cutoffs)
        await journal.engine.compactor.settle()

    for topics, request in starts.items():
        first = await since(journal, request)
        assert (topics != ("audit",)) == first.truncated
        assert not (await since(journal, replace(request, position=first.next))).truncated


async def test_a_position_passes_many_origins_with_only_other_topics(journal):
    """It does not say that there is more, and the next message of each origin is still read."""
    rng, origins, request = random.Random(0), range(11, 21), ReadSince(position="", limit=100, topics=("audit",))
    for after, topic in enumerate(("audit", "debug", "audit")):
        messages = [new_message(rng, topic) for _ in origins]
        ranges = [
            range_of([message], origin=origin, after=after) for origin, message in zip(origins, messages, strict=True)
        ]
        await journal.commit(ranges, None)
        pages = []
        while not pages or pages[-1].more:
            pages.append(await since(journal, request))
            request = replace(request, position=pages[-1].next)
        found = with_topics(sorted(message for page in pages for message in page.entries))
        assert (with_topics(sorted(messages)) == found) if topic == "audit" else (len(pages), found) == (1, [])


@pytest.mark.slow
async def test_a_lost_file_fails_only_the_reads_of_its_topic(journal, tmp_path):
    """Whether the request or its search leaves that topic out."""
    rng = random.Random(0)
    audit = [message for message in await fill(journal, rng, rounds=2) if message.topic == "audit"]
    for file in segments_of(tmp_path / "x.sqlite").glob("*.debug.parquet"):
        file.write_bytes(b"")

    for selection in ({"topics": ("audit",)}, {"search": encoded_search(parse("@topic=audit", has_topics=True))}):
        await check_scans(journal, rng, audit, selection)
        assert len(audit) == len((await since(journal, ReadSince(position="", limit=100, **selection))).entries)
    with pytest.raises(StoreError):
        await journal.read("", 1_000, topics=None)


async def test_the_rows_of_default_are_indexed_only_beside_those_of_a_declared_topic(journal):
    """Until then commits do not pay for it. The journal passes its checks afterwards."""

    def plan(log):
        query = f"EXPLAIN QUERY PLAN SELECT msg FROM messages WHERE id > '' AND {log.within(('',)).row_condition}"  # noqa: S608
        log.sql.execute("SELECT 1 FROM messages").fetchone()  # EXPLAIN alone does not notice a new index
        return log.sql.execute(query).fetchone()[-1]

    rng = random.Random(0)
    for after, topic in enumerate(("", "_own", "debug")):
        await journal.commit([range_of([new_message(rng, topic)], after=after)], None)
        assert (topic == "debug") == ("default_messages_by_id" in await journal.engine.in_writer(plan))
    await journal.maintenance.check_database()
