"""Tests of Match and Forget on a journal. The model of segments/test_model.py also compares Match with ReadSince."""

import math
import random
from collections import Counter

import msgspec
import pyarrow as pa
import pytest

from common import ids
from common.alerts.evaluator_protocol import WATCHES, Match, Matched, Watch
from common.formats.entry_parts import PART
from common.protocol import codec
from common.protocol.log_message import fields_of
from common.protocol.read_position import NOW
from common.protocol.requests_and_replies import REPLY_BYTES
from common.protocol.search import TOO_COSTLY, Search
from common.query.conditions.required_substrings import Words
from nodes.query.alert_searches import match_counts, matching
from nodes.query.query_engine import Scanner
from nodes.query.shortcuts import prefilter
from nodes.storage.arrow_batch_exports import MessageBatch
from tests.support.costly import COSTLY_QUERY, long_text
from tests.support.nodes.matching import compare, counts_of, follow, read_since, watch_of
from tests.support.nodes.watched_queries import QUERIES, WORDS
from tests.unit.nodes.query.small_logs import NOW_MS, ORIGINS, Node, message


@pytest.fixture(autouse=True)
def _matched_by_column(monkeypatch):
    """The few records of these tests stand for many. test_few_records.py compares both ways of matching."""
    monkeypatch.setattr("nodes.query.shortcuts.few_records.FEW_RECORDS", 0)


def drawn(rng, topic):
    """A message with a random text, time and fields."""
    fields = {"host": f"h{rng.randrange(3)}", "status": rng.choice([200, 503]), "note": rng.choice(WORDS)}
    fields = dict(rng.sample(sorted(fields.items()), rng.randrange(4)))
    return message(" ".join(rng.sample(WORDS, rng.randrange(4))), topic, NOW_MS - rng.randrange(5_000), **fields)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 1, 3])
async def test_match_agrees_with_reading_by_position(seed, monkeypatch):
    """With topics, many origins, repeats, retention, indexes and merges; in one request or in many."""
    rng, sent, positions = random.Random(seed), [], [""]
    monkeypatch.setattr(prefilter, "FEW_BYTES", rng.choice([0, 200]))
    monkeypatch.setattr(match_counts, "FEW_MATCHES", 5)
    monkeypatch.setattr(matching, "CHUNK_RECORDS", rng.choice([50, 1_000]))
    node = Node(segment_rows=60, group_rows=16, block_rows=5, indexed_rows=10, large_parts=3, unmerged=1)
    for turn in range(3):
        for _ in range(10):
            topic = rng.choice(["", "", "audit", "_own"])
            sent += (new := [drawn(rng, topic) for _ in range(rng.randint(1, 30))])
            await node.add(new, rng.choice(ORIGINS[: 6 * turn + 3]), is_packed=not topic and rng.random() < 0.7)
            if rng.random() < 0.2 * turn:
                await node.add(rng.sample(sent, 2), rng.choice(ORIGINS[:3]))
            if rng.random() < 0.3:
                await node.journal.engine.sealer.seal()
                positions.append(await node.now())
        if turn == 1:
            await node.journal.engine.compactor.merge(eager=True)
            await node.remove(await node.journal.plan_cutoffs(ids.last_id(NOW_MS - 4_000), topic="audit"))
        node.journal.scan_s = rng.choice([0, 60])
        watches = [
            watch_of(
                query,
                rng.choice([positions[0], *positions[-2:]]),
                topics=rng.choice([None, None, ("",), ("audit", "_own")]),
                by=rng.choice([(), ("host",)]),
                step_ms=rng.choice([0, 1_000]),
            )
            for query in QUERIES[(seed + turn) % 2 :: 2]
        ]
        for watch, results in zip(watches, await compare(node.journal, node.vector, watches), strict=True):
            if watch.by:
                messages, _ = await read_since(node.journal, node.vector, watch)
                assert Counter((fields_of(found.fields).get("host"),) for found in set(messages)) <= counts_of(results)


@pytest.mark.slow
async def test_watches_that_reach_the_end_get_one_short_position():
    """Wherever they began, so that they share the next pass; an idle log leaves it as it is."""
    node, positions = Node(), [""]
    for origin in ORIGINS:
        await node.add([message()], origin)
        positions.append(await node.now())
    results = await node.match(*(watch_of("text", position) for position in [*positions, NOW]))

    assert [*range(40, -1, -1), 0] == [counts_of([result]).total() for result in results]
    (position,) = {result.next for result in results}
    assert len(position) < 400
    assert position == (await node.match(watch_of("", position)))[0].next


@pytest.mark.parametrize("is_packed", [False, True])
async def test_a_watch_ends_exactly_at_until(is_packed):
    """Beside a watch without an end. One that has passed it is taken back, and a node says what it lacks of it."""
    node, lagging = Node(), Node()
    for origin in ORIGINS[:20]:
        await node.add(messages := [message("old"), message("old")], origin, is_packed=is_packed)
        if origin != ORIGINS[19]:
            await lagging.add(messages, origin)
    until = await node.now()
    for origin in ORIGINS[18:22]:
        await node.add([message("new")], origin, is_packed=is_packed)

    watches = [watch_of(until=until), watch_of(), watch_of("", await node.now(), until=until)]
    ended, endless, passed = await follow(node.journal, node.vector, watches)
    assert [40, 44, 0] == [counts_of(results).total() for results in (ended, endless, passed)]
    for result in (ended[-1], passed[-1]):
        rest, _ = await read_since(node.journal, node.vector, watch_of("", result.next))
        assert ["new"] * 4 == [one.msg for one in rest]
        assert 0 == result.missing
    (results,) = await follow(lagging.journal, lagging.vector, watches[:1])
    assert 38 == counts_of(results).total()
    assert 2 == results[-1].missing
    assert "not a position" in (await node.match(watch_of(until="nonsense")))[0].error


async def test_a_watch_skips_what_its_further_positions_cover():
    """Each side of a split has read its own origin."""
    healed, sides = Node(), [Node(), Node()]
    for side, origin in zip(sides, ORIGINS, strict=False):
        await side.add(messages := [message("read"), message("read")], origin)
        await healed.add([*messages, message("new")], origin)

    watch = watch_of("", await sides[0].now(), also=(await sides[1].now(),), by=("@level",))
    joined, alone = await follow(healed.journal, healed.vector, [watch, watch_of("", watch.position)])
    assert [2, 4] == [counts_of(results).total() for results in (joined, alone)]
    assert ([], False) == await read_since(healed.journal, healed.vector, watch, joined[-1].next)


async def test_a_position_keeps_what_this_node_lacks():
    """A node that is behind does not make another one repeat its messages."""
    ahead, behind, messages = Node(), Node(), [message(), message()]
    await ahead.add(messages)
    await behind.add(messages[:1])
    (result,) = await behind.match(watch_of("", await ahead.now()))

    assert not (await ahead.match(watch_of("", result.next)))[0].tallies


async def test_groups_may_be_extracted_or_computed():
    """As in a count."""
    node = Node()
    await node.add([message("ERROR user=7"), message("ERROR user=7"), message("user=8")])
    results = await node.match(watch_of('* | extract "user=<user>"', by=("user", "@level", "@topic")))

    assert {("7", "error", "default"): 2, ("8", None, "default"): 1} == counts_of(results)


async def test_an_invalid_watch_does_not_stop_the_others():
    """It gets an error, and keeps its position."""
    node = Node()
    await node.add([message()])
    tree, position, valid = await node.match(Watch(position="", search=Search(tree="[")), watch_of("", "x"), watch_of())

    assert tree.next == ""
    assert position.next == "x"
    assert all([tree.error, position.error])
    assert {(): 1} == counts_of([valid])


async def test_a_watch_by_the_frames_of_0_10_is_refused_and_keeps_its_position():
    """As an absent field, that dimension would make the rule miss every new error."""
    node = Node()
    await node.add([message()])
    (watched,) = await node.match(Watch(position="", search=Search(), by=("@error(\0kind per frame)",)))

    assert watched.error
    assert watched.next == ""


@pytest.mark.slow
async def test_a_message_that_is_too_costly_counts_as_a_match():
    """Only that message, and only for that search."""
    node = Node()
    await node.add([message("a"), long := message(long_text()), message("b")])
    costly, cheap = await follow(node.journal, node.vector, [watch_of(COSTLY_QUERY), watch_of()])

    assert [(long.id,)] == [tally.ids for result in costly for tally in result.tallies]
    assert {(): 3} == counts_of(cheap[:1])


@pytest.mark.slow
async def test_replies_fit_a_frame_and_lose_no_match():
    """Although each match has a step and a long group of its own."""
    node, count = Node(), 40
    await node.add([message(ms=NOW_MS + n, a=f"{n}{'😀' * 200}") for n in range(count)])
    followed = await follow(node.journal, node.vector, [watch_of(by=("a",), step_ms=1)] * WATCHES)

    assert {count} == {counts_of(results).total() for results in followed}
    assert len(followed[0]) > 1
    for results in zip(*followed, strict=True):
        assert len(codec.encode(Matched(results=results, node="a:1"))) < REPLY_BYTES - 8_000 * WATCHES


async def test_groups_beyond_the_limit_share_one():
    """No match is dropped."""
    node = Node()
    await node.add([message(host=host) for host in "abcda"])

    assert {("a",): 2, ("b",): 1, (): 2} == counts_of(await node.match(watch_of(by=("host",), groups=2)))


@pytest.mark.parametrize("is_sealed", [False, True])
async def test_forgetting_removes_what_a_position_covers_and_leaves_no_growing_residue(is_sealed):
    """Not a later message with an earlier id, and nothing in another topic."""
    node, own = Node(), watch_of(topics=("_own",))
    for origin in ORIGINS[:30]:
        await node.add([message()], origin)
    for turn in range(3):
        await node.add([repeated := message(topic="_own", ms=NOW_MS - turn), message(topic="_own")], ORIGINS[0])
        await node.add([repeated], ORIGINS[1])
        position = await node.now(ORIGINS[:2])
        await node.add([kept := message(topic="_own", ms=NOW_MS - 100)], ORIGINS[0])
        if is_sealed:
            await node.journal.engine.sealer.seal_all(["_own"])
        cutoffs = await node.journal.plan_forgetting("_own", position)
        await node.remove(cutoffs)

        assert len(cutoffs) == 2
        for _ in range(2):
            assert [kept.id] == [found.id for found in (await read_since(node.journal, node.vector, own))[0]]
            assert not await node.journal.plan_forgetting("_own", position)
            await node.journal.engine.compactor.settle()

    assert {(): 30} == counts_of(await node.match(watch_of()))
    assert await node.journal.engine.in_background(
        lambda log: log.sql.execute("SELECT count(*) FROM cutoffs").fetchone()
    ) == (2,)


@pytest.mark.parametrize("few_matches", [0, 100], ids=["in Arrow", "in Python"])
@pytest.mark.parametrize("by", [(), ("host",)])
async def test_a_tally_has_the_first_ids_and_the_times_of_its_step(by, few_matches, monkeypatch):
    monkeypatch.setattr(match_counts, "FEW_MATCHES", few_matches)
    monkeypatch.setattr(match_counts, "LINES", 2)
    node = Node()
    await node.add(messages := [message(ms=NOW_MS + offset, host="a") for offset in (1, 5, 999, 1_000)])

    [result] = await node.match(watch_of(by=by, step_ms=1_000))

    first, second = result.tallies
    assert first.messages == 3
    assert first.ids == (messages[0].id, messages[1].id)
    assert first.first_ms == NOW_MS + 1
    assert first.last_ms == NOW_MS + 999
    assert second.ids == (messages[3].id,)


async def test_a_tally_spans_its_matches_whatever_the_order_of_their_arrival():
    node = Node()
    for origin, offset in zip(ORIGINS, (5, 9, 1, 3), strict=False):
        await node.add([message(ms=NOW_MS + offset)], origin, is_packed=True)

    [result] = await node.match(watch_of())

    assert counts_of([result]) == {(): 4}
    assert result.tallies[0].first_ms == NOW_MS + 1
    assert result.tallies[0].last_ms == NOW_MS + 9


async def test_watches_in_one_request_see_only_their_own_topics():
    node = Node()
    await node.add([message(), message(topic="audit"), message(topic="audit")])
    watches = (
        watch_of(topics=("",)),
        watch_of(topics=("audit",)),
        watch_of("-@topic=audit"),
        watch_of("@topic=a* OR text"),
    )
    assert [counts_of([result]).total() for result in await node.match(*watches)] == [1, 2, 1, 3]


async def test_a_watch_learns_of_a_gap_only_in_its_own_topics_and_not_from_the_beginning():
    node = Node()
    await node.add([message()])
    position = await node.now()
    await node.add([message(topic="audit", ms=NOW_MS - 10), message(topic="audit")])
    await node.remove(await node.journal.plan_cutoffs(ids.last_id(NOW_MS - 5), topic="audit"))

    lost, other, new = await node.match(watch_of("", position), watch_of("", position, topics=("",)), watch_of())

    assert lost.truncated
    assert not other.truncated
    assert not new.truncated
    assert not (await node.match(watch_of("", lost.next)))[0].truncated


@pytest.mark.parametrize("few_bytes", [0, 10_000], ids=["with a prefilter", "without"])
async def test_many_watches_find_what_each_would_find_alone(few_bytes, monkeypatch):
    monkeypatch.setattr(prefilter, "FEW_BYTES", few_bytes)
    words = ["disk", "full", "strasse", "a.b", "kelvin", "absent", "net", "red", "di*k", "(absent OR full)", "-disk"]
    node = Node()
    await node.add(
        [*map(message, ["Disk full", "DISK", "Straße", "axb", "\u212aelvin", "r\x1b[0med"]), message(a="net")]
    )

    results = await node.match(*map(watch_of, words))

    assert [counts_of([result]).total() for result in results] == [2, 1, 1, 0, 1, 0, 1, 1, 2, 1, 5]


async def test_the_words_of_a_watch_are_not_searched_once_no_message_can_match(monkeypatch):
    searched = set()
    test_column = prefilter.SharedFilter._test_column

    def noted(evaluator, term, column):
        searched.add(getattr(term, "text", ""))
        return test_column(evaluator, term, column)

    monkeypatch.setattr(prefilter.SharedFilter, "_test_column", noted)
    node = Node()
    await node.add([message("disk full", app="web")])

    results = await node.match(watch_of("app=web disk"), watch_of("app=db full"), watch_of("app=db OR full"))
    assert [counts_of([result]).total() for result in results] == [1, 0, 1]

    searched.clear()
    await node.match(watch_of("app=web disk"), watch_of("app=db full"))
    assert {"disk", "full"} & searched == {"disk"}


async def test_a_position_does_not_pass_records_that_the_snapshot_lacks():
    node = Node()
    await node.add([message()])
    [early] = await Scanner(node.journal).match(Match(watches=(watch_of(),)), {ORIGINS[0]: 2, ORIGINS[1]: 1}, [])
    await node.add([message()])
    await node.add([message()], ORIGINS[1])
    assert counts_of(await node.match(watch_of("", early.next))) == {(): 2}


async def test_a_further_position_that_is_behind_repeats_nothing():
    node = Node()
    await node.add([message()])
    earlier = await node.now()
    await node.add([message()])
    assert not counts_of(await node.match(watch_of("", await node.now(), also=(earlier,))))


async def test_a_slow_watch_goes_on_in_shorter_chunks_and_counts_each_match_once(monkeypatch):
    monkeypatch.setattr(matching, "SHARED_S", -1)  # No search has time for several messages at once.
    node = Node()
    await node.add([message("disk"), message("other"), message("disk")])
    slow, plain = await node.match(watch_of("disk"), watch_of())
    assert counts_of([slow]) == {(): 2}
    assert not slow.error
    assert counts_of([plain]) == {(): 3}
    assert slow.next == plain.next


@pytest.mark.slow
async def test_a_message_that_a_search_has_no_time_for_counts_as_a_match(monkeypatch):
    """A false alarm is better than a rule that is stuck."""
    monkeypatch.setattr(matching, "SHARED_S", -1)
    monkeypatch.setattr(matching, "BATCH_S", -1)
    node = Node()
    await node.add([message(host="b")])
    assert counts_of(await node.match(watch_of("host=a"))) == {(): 1}


async def test_after_the_time_for_a_chunk_a_costly_search_gets_its_own_turn(monkeypatch):
    monkeypatch.setattr(matching, "CHUNK_S", -1)
    node = Node()
    await node.add([message("disk" + "x" * 20), message("disk")])
    assert counts_of(await node.match(watch_of('msg~"disk.{20}"'))) == {(): 1}


async def test_a_slow_watch_gets_an_error_only_if_it_has_made_no_progress(monkeypatch):
    monkeypatch.setattr(matching, "SHARED_S", -1)
    node = Node()
    node.journal.scan_s = 0
    await node.add([message("other"), message("disk")])

    monkeypatch.setattr(matching, "OVERTIME_S", math.inf)
    slow, _ = await node.match(watch_of("disk"), watch_of())
    assert not slow.error
    assert slow.behind == 1

    monkeypatch.setattr(matching, "OVERTIME_S", -1)
    stuck, _ = await node.match(watch_of("disk"), watch_of())
    assert stuck.error == TOO_COSTLY
    assert stuck.next == ""
    assert stuck.behind == 2

    [alone] = await node.match(watch_of("disk"))
    assert alone.behind == 1


async def test_without_overtime_the_tickets_decide_which_position_moves(monkeypatch):
    monkeypatch.setattr(matching, "OVERTIME_S", -1)
    node = Node()
    node.journal.scan_s = 0
    await node.add([message()])
    watches = watch_of(), watch_of("", await node.now())
    await node.add([message()])
    for ticket, behind in {0: [0, 1], 1: [2, 0]}.items():
        results = await Scanner(node.journal).match(Match(watches=watches, ticket=ticket), node.vector, [])
        assert [result.behind for result in results] == behind


@pytest.mark.slow
@pytest.mark.parametrize("steps", [1, 3])
async def test_the_tallies_that_do_not_fit_into_a_reply_come_in_the_next_ones(steps, monkeypatch):
    monkeypatch.setattr(matching, "SHARED_BYTES", 2 * match_counts.ENCODED_BYTES)
    monkeypatch.setattr(matching, "TALLY_BYTES", 3 * match_counts.ENCODED_BYTES)
    node = Node()
    await node.add([message(ms=NOW_MS + offset) for offset in range(steps)])
    followed = await follow(node.journal, node.vector, [watch_of(step_ms=1)] * 4)
    assert [counts_of(results).total() for results in followed] == [steps] * 4
    for reply in zip(*followed, strict=True):
        assert sum(len(result.tallies) for result in reply) <= 3
        assert not any(result.error for result in reply)


@pytest.mark.parametrize(("few_matches", "step_ms"), [(0, 1), (100, 1), (0, 0)], ids=["Arrow", "Python", "one step"])
async def test_tallies_without_ids_say_the_same_in_less_room(few_matches, step_ms, monkeypatch):
    monkeypatch.setattr(match_counts, "FEW_MATCHES", few_matches)
    node = Node()
    await node.add([message(ms=NOW_MS + offset) for offset in (0, 0, 1, 2)])
    [whole] = await node.match(watch_of(step_ms=step_ms))
    for limit in ("SHARED_BYTES", "TALLY_BYTES"):
        monkeypatch.setattr(matching, limit, match_counts.ENCODED_BYTES - 1)
    [short] = await node.match(watch_of(step_ms=step_ms, needs_ids=False))
    assert list(short.tallies) == [msgspec.structs.replace(tally, ids=()) for tally in whole.tallies]
    assert len(msgspec.msgpack.encode(short.tallies[0])) < match_counts.BYTES_WITHOUT_IDS


def test_a_group_within_the_limit_keeps_its_matches_in_later_chunks():
    tallies = match_counts.MatchTallies(groups=1)
    for hosts in ("aa", "ba"):
        batch = MessageBatch([message(host=host) for host in hosts])
        addition = tallies.addition()
        match_counts.BatchTallier(batch).tally(addition, batch, pa.array([True, True]), watch_of(by=("host",)))
        tallies.update(addition)
    assert {tally.group: tally.messages for tally in tallies.result()} == {("a",): 3, (): 1}


@pytest.mark.parametrize("few_matches", [0, 100], ids=["in Arrow", "in Python"])
async def test_each_tally_names_only_its_own_first_messages(few_matches, monkeypatch):
    monkeypatch.setattr(match_counts, "FEW_MATCHES", few_matches)
    monkeypatch.setattr(match_counts, "LINES", 2)
    node = Node()
    await node.add(messages := [message(host=host) for host in "abbb"])
    by_host, together = await node.match(watch_of(by=("host",)), watch_of("host=b"))
    assert [tally.ids for tally in by_host.tallies] == [(messages[0].id,), (messages[1].id, messages[2].id)]
    assert together.tallies[0].ids == (messages[1].id, messages[2].id)


async def test_a_gap_is_reported_once_although_a_watch_needs_several_replies_to_pass_it(monkeypatch):
    monkeypatch.setattr(matching, "SHARED_S", -1)  # Each chunk then has one message.
    monkeypatch.setattr(matching, "OVERTIME_S", math.inf)
    node = Node()
    await node.add([message()])
    position = await node.now()
    await node.add([message(), message(), message(ms=NOW_MS - 10), message()])
    await node.remove(await node.journal.plan_cutoffs(ids.last_id(NOW_MS - 5)))
    node.journal.scan_s = 0
    [[first, *later]] = await follow(node.journal, node.vector, [watch_of("text", position)])
    assert first.truncated
    assert {result.truncated for result in later} == {False}


@pytest.mark.slow
async def test_watches_that_share_a_term_find_their_own_matches_in_a_sealed_file():
    node = Node(indexed_rows=0)
    others = [message("net", host="b") for _ in range(8)]
    await node.add_sealed([message("disk full", host="a"), message("disk slow", host="b"), *others])
    queries = {"host=a disk": 1, "host=b disk": 1, "disk OR absent": 2, "absent": 0, "-absent -full": 9}
    results = await node.match(*map(watch_of, queries))
    assert [counts_of([result]).total() for result in results] == list(queries.values())


async def test_a_watch_does_not_pass_the_committed_vector():
    node = Node()
    await node.add([message(), message()])
    [result] = await Scanner(node.journal).match(Match(watches=(watch_of(),)), {ORIGINS[0]: 1}, [])
    assert counts_of([result]) == {(): 1}
    assert counts_of(await node.match(watch_of("", result.next))) == {(): 1}


async def test_a_watch_until_now_lacks_nothing():
    node = Node()
    await node.add([message()])
    [result] = await node.match(watch_of(until=NOW))
    assert counts_of([result]) == {(): 1}
    assert result.missing == 0
    assert result.behind == 0


async def test_a_watch_without_matches_moves_although_the_reply_is_full(monkeypatch):
    monkeypatch.setattr(matching, "SHARED_BYTES", -1)
    monkeypatch.setattr(matching, "TALLY_BYTES", -1)
    node = Node()
    await node.add([message()])
    full, quiet = await node.match(watch_of(), watch_of("absent"))
    assert quiet.behind == 0
    assert full.behind == 1
    assert not full.tallies
    assert not full.error


async def test_the_stages_of_a_watch_filter_its_matches():
    node = Node()
    await node.add([message("took 5ms"), message("took 50ms"), message("idle")])
    results = await node.match(watch_of('took | extract "took <ms>ms" | ms>9'), watch_of("took"))
    assert [counts_of([result]).total() for result in results] == [1, 2]


async def test_a_term_with_several_keywords_needs_only_one_and_a_field_none():
    node = Node()
    await node.add([message("disk"), message("other", host="net")])
    results = await node.match(*map(watch_of, ['msg~"disk|absent"', "host=net", "host=disk"]))
    assert [counts_of([result]).total() for result in results] == [1, 1, 0]


def test_tallies_span_their_chunks_and_take_room_only_for_each_group():
    tallies = match_counts.MatchTallies(groups=9)
    for offset, growth in ((5, match_counts.ENCODED_BYTES), (1, 0), (3, 0)):
        batch, addition = MessageBatch([message(ms=NOW_MS + offset)]), tallies.addition()
        match_counts.BatchTallier(batch).tally(addition, batch, pa.array([True]), watch_of())
        assert tallies.growth_by(addition) == growth
        tallies.update(addition)
    [tally] = tallies.result()
    assert tally.first_ms == NOW_MS + 1
    assert tally.last_ms == NOW_MS + 5
    assert tallies.size_bytes == match_counts.ENCODED_BYTES


@pytest.mark.parametrize(
    ("required", "keywords"),
    [
        ("ab", ()),
        ("abc", ("abc",)),
        ("x" * 30, ("x" * prefilter.LONGEST_KEYWORD,)),
        (Words(needs_all=True, items=("a", "disk", "timeout", "net")), ("timeout",)),
        (Words(needs_all=True, items=(Words(needs_all=False, items=("net", "timeout")), "disk")), ("disk",)),
        (Words(needs_all=False, items=("disk", "net")), ("disk", "net")),
        (Words(needs_all=False, items=("disk", "a")), ()),
    ],
)
def test_every_match_has_one_of_the_keywords_and_they_are_as_long_as_possible(required, keywords):
    assert prefilter.keywords_of(required) == keywords


@pytest.mark.parametrize(
    ("query", "matches"),
    [
        *(("deadlock", 1), ("level>=error", 1), ("level>=error deadlock", 1), ("level>=error -absent", 1)),
        *(("level=info deadlock", 0), ("-level=error", 0), ("level=fatal OR deadlock", 1)),
    ],
)
async def test_a_rule_finds_a_word_in_any_part_of_a_long_entry_and_counts_its_level_once(query, matches):
    node = Node()
    parts = ("ERROR import failed", "ERROR in a deadlock", "the end")
    await node.add([message(text, level="error", **{PART: f"{n}/3"}) for n, text in enumerate(parts, 1)])

    assert matches == counts_of(await node.match(watch_of(query))).total()
