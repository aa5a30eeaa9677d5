"""The index of a segment changes no answer, and spares scans their rows."""

import asyncio
import itertools
import json
import math
import random
import re
import shutil
from collections import Counter, defaultdict
from contextlib import closing, contextmanager, nullcontext
from functools import partial

import duckdb
import pyarrow as pa
import pyarrow.compute as pc
import pytest
from msgspec.structs import replace

from common import ids
from common.errors import StoreError
from common.formats.ansi_colours import without_colours
from common.protocol.log_message import Message, canonical
from common.protocol.requests_and_replies import Read
from common.protocol.search import NO_SEARCH
from common.query.conditions import condition_tree, required_substrings
from common.query.conditions import numeric_search_terms as numbers
from common.query.conditions.message_matching import DecodedMessage
from common.query.grouping.time_buckets import ALL_MS
from common.query.hints.missed_match_hints import omissions_of
from common.query.labels.loki_labels import Label
from common.query.pipelines.pipeline_plans import StagedQuery, combined
from common.query.pipelines.single_message_stages import MessageRow, is_found
from common.query.protocol.search import encoded_search, staged_of
from common.query.protocol.summary_requests import Count, Survey
from common.query.reducers.counts_by_value import Summary
from common.query.stages.extract import from_template
from common.query.stages.regexp import from_regexp
from common.query.stages.where import Where
from common.query.syntax.parser import parse
from common.query.values.text_normalisation import as_text, composed, folded
from common.query.values.value_shapes import shape_of
from nodes.query.query_engine import Scanner
from nodes.query.shortcuts import pruning, ranking
from nodes.query.shortcuts.omissions import OmissionCheck
from nodes.storage.journal import SqliteJournal
from nodes.storage.segments.file_reader import FileReader
from nodes.storage.segments.index import (
    building,
    digit_sequence_bitmap,
    id_bloom_filter,
    ip_and_mac_bloom_filter,
    normalised_texts,
    stored_format,
)
from nodes.storage.segments.index.character_class_masks import ByteMasks
from nodes.storage.segments.parquet.columns import OVERFLOW_TYPE
from nodes.storage.value_types import HOUR_MS, SegmentLimits
from tests.support.nodes.journals import commit_own, execute, range_of, search_page
from tests.support.nodes.memory import MemoryJournal, MemoryTables
from tests.support.nodes.runs import divided_sets
from tests.support.storage.damage import as_in_0_3_0, index_of_format, patched
from tests.unit.nodes.query.small_logs import Node, table_request
from tests.unit.nodes.query.small_logs import message as new_message

START_MS = 497_000 * HOUR_MS
PIECES = [
    *(
        "connection",
        "Deadlock",
        "dead",
        "face",
        "ERROR",
        "warn",
        "cafe1",
        "1added",
        "blk_",
        "x",
        "e",
        "0",
        "500",
        "007",
    ),
    *(
        "Straße",
        "İi",
        "é",
        "e\u0301",
        "\u212a",
        "J\u030c",
        "\u037e",
        "😀",
        "\0",
        "\n",
        '"',
        "\\",
        " ",
        " ",
        " ",
        "-",
        ".",
    ),
]
COLOURS = ["\x1b[31m", "\x1b[0m", "\x1b[m\x1b[K", "\x1b[1A", "\x1b(B", "\x1b[38;5;196m"]
FEW = ["web", "Web", "db-1", "", "é", "x" * 120, 200, 500, 503.5, "500", True]
NAMES = ["service", "status", "level", "trace_id", "user", "took", "é", "e\u0301", "rare", "never"]
LOW_LIMITS = [
    (building, "FEW_NORMALISED_BYTES", 500),
    (building, "SENT_VALUES", 20),
    (building, "HASHED_FIELDS", 2),
    (pruning, "PYTHON_VALUES", 3),
    (id_bloom_filter, "MOST_KEYS", 150),
]


def hex_id(rng):
    """A hexadecimal id of a length at which the filter of ids changes its behaviour, or a UUID."""
    digits = f"{rng.getrandbits(160):040x}"
    uuid = "-".join(digits[start:stop] for start, stop in itertools.pairwise([0, 8, 12, 16, 20, 32]))
    return rng.choice([digits[: rng.choice([7, 8, 15, 16, 23, 32, 40])], uuid, digits[:32].upper()])


def number_or_address(rng):
    groups = [str(rng.randrange(10 ** rng.randint(1, 3))) for _ in range(rng.choice([4, 4, 5]))]
    return rng.choice([".".join(groups), "2001:DB8::" + ":".join(groups[2:]), "".join(groups), ":".join(groups)])


def odd_text(rng):
    """Pieces without separators, so that words run into numbers and ids."""
    makers = rng.choices([hex_id, number_or_address, lambda rng: rng.choice(PIECES)], [1, 2, 8], k=rng.randrange(7))
    return "".join(make(rng) for make in makers)


def coloured(rng, message):
    """The same message with colours anywhere in its text and its strings, also within numbers and ids."""

    def with_codes(value):
        for _ in range(rng.randrange(4) if isinstance(value, str) else 0):
            at = rng.randint(0, len(value.partition("\x1b")[0]))
            value = value[:at] + rng.choice(COLOURS) + value[at:]
        return value

    fields = {name: with_codes(value) for name, value in json.loads(message.fields or "{}").items()}
    return message._replace(msg=with_codes(message.msg), fields=canonical(fields) if fields else "")


def odd_message(rng, time_ms):
    """A message with few-valued, distinct, rare and absent fields."""
    fields = {
        "service": rng.choices(FEW[:6], [12, 2, 5, 1, 1, 1])[0],
        "status": rng.choice(FEW[6:]),
        "level": rng.choice(["info", "ERROR", 40]),
        "trace_id": hex_id(rng),
        "user": rng.choice([odd_text(rng), rng.getrandbits(40)]),
        rng.choice(["container_name", "unit"]): rng.choice(["/web", "web.service", "-"]),
        "order": rng.getrandbits(30) * rng.choice([1, -1, 0.5]),
        "took": rng.choice([0, -1.5, 12, "7", "slow"]),
        rng.choice(["é", "e\u0301"]): rng.choice(FEW),
    }
    if fields["service"] == "db-1":
        fields["table"] = rng.choice(FEW)
    fields = {name: value for name, value in fields.items() if rng.random() < 0.8}
    if rng.random() < 0.02:
        fields[rng.choice(["rare", "Service", "@service", "host"])] = odd_text(rng)
    return Message(ids.id_at(time_ms * 10**6, rng.getrandbits(60)), odd_text(rng), canonical(fields) if fields else "")


def random_pattern(rng, text):
    """A regular expression near a text."""
    forms = ["{}"] * 12 + [
        "{}?",
        "{}*",
        "({})",
        "(?:{}|zz)",
        "({})?",
        "[{}]",
        "{}{{0}}",
        ".",
        "{}|",
        "{}(?i)*",
        r"\b{}",
    ]
    return "".join(rng.choice(forms).format(re.escape(letter) if letter.isascii() else letter) for letter in text)


def random_condition(rng, messages, depth=0):
    """Its terms are mostly made from a part of a stored value, which may begin and end anywhere."""
    if depth < 2 and rng.random() < 0.35:
        operands = tuple(random_condition(rng, messages, depth + 1) for _ in range(2))
        return rng.choice([condition_tree.And(operands), condition_tree.Or(operands), condition_tree.Not(operands[0])])
    message = rng.choice(messages)
    values = {condition_tree.Builtin.TEXT: message.msg, **json.loads(message.fields or "{}")}
    subject = rng.choice([condition_tree.Builtin.TEXT, rng.choice([*values]), rng.choice([*values]), rng.choice(NAMES)])
    value, subject = values.get(subject, "web"), composed(subject) if isinstance(subject, str) else subject
    value = value if isinstance(value, str) else json.dumps(value)
    value = without_colours(value) if rng.random() < 0.8 else value
    part = value[rng.randrange(len(value) // 3 + 1) : len(value) - rng.randrange(len(value) // 3 + 1)]
    digits = rng.choice(re.findall("[0-9]{4,}", rng.choice([value, value, part])) or ["500"])
    stored_numbers = [number for number in values.values() if not isinstance(number, str)]
    try:
        regex = condition_tree.Regex(subject, random_pattern(rng, part[:12]))
    except ValueError:
        regex = condition_tree.Regex(subject, "dead|lock")
    return rng.choice(
        [
            *[condition_tree.Contains(condition_tree.Builtin.ANY_TEXT, folded(part))] * 3,
            condition_tree.Contains(subject, folded(part)),
            condition_tree.Equals(subject, folded(value)),
            condition_tree.Wildcard(subject, (folded(value[:3]), folded(part[4:]), "")),
            condition_tree.Compare(rng.choice(["status", "took"]), rng.choice(["<", ">="]), rng.choice(["0", "500"])),
            condition_tree.Equals(condition_tree.Builtin.LEVEL, rng.choice(["error", "warn", "fatal"])),
            condition_tree.WildWord(condition_tree.Builtin.ANY_TEXT, (folded(part[:2]), folded(part[4:]))),
            condition_tree.HasShape(subject, shape_of(value)),
            condition_tree.Equals(condition_tree.Builtin.SERVICE, rng.choice(["web", "db-1", "/web", ""])),
            condition_tree.Contains(condition_tree.Builtin.HOST, ""),
            *[numbers.word(rng.choice([*map(as_text, stored_numbers), "-1.50", "500.0"]))] * 2,
            numbers.equality(rng.choice(["status", "é"]), "503.50"),
            *[condition_tree.whole_number(rng.choice([subject, condition_tree.Builtin.ANY_TEXT]), digits)] * 3,
            regex,
        ]
    )


def random_stage(rng, messages):
    """Its names mostly shadow stored fields, which cubes and indexes know."""
    source = rng.choice(
        [condition_tree.Builtin.TEXT, condition_tree.Builtin.TEXT, "user", "service", "status", "é", "rare", "never"]
    )
    first, second = (composed(name) for name in rng.sample(NAMES, 2))
    make, pattern = rng.choice(
        [
            (from_template, f"<{first}>{composed(rng.choice(PIECES))}<{second}>"),
            (from_template, f"{rng.choice('e0 ')}<{first}> "),
            (from_regexp, rf"(?P<{first}>\d{{1,3}})(\W)?(?P<{second}>[a-zé])?"),
            (from_regexp, f"(?P<{first}>dead|web)|(?P<{first}>0+)"),
        ]
    )
    condition = rng.choice(
        [condition_tree.EVERYTHING, condition_tree.Contains(first, ""), random_condition(rng, messages)]
    )
    return make(source, pattern), Where(condition)


def random_staged_query(rng, messages):
    """Up to three stages, half of the time for all messages."""
    condition = rng.choice([random_condition(rng, messages), condition_tree.EVERYTHING])
    return StagedQuery(condition, sum((random_stage(rng, messages) for _ in range(rng.randint(1, 3))), ()))


def misses_a_stage(message, staged):
    """True if a message reaches a stage that it does not fit."""
    for number, stage in enumerate(staged.stages):
        earlier = staged.stages[:number]
        if isinstance(stage, Where) or not is_found(message, replace(staged, stages=earlier)):
            continue
        if not MessageRow(message).run(earlier).satisfies(condition_tree.Regex(stage.source, stage.pattern)):
            return True
    return False


async def check_stages(journal, search, stored, bounds):
    """Nodes extract the values that a facade shows, and each kind of reply counts the same unmatched messages."""
    staged = staged_of(search)
    name = [name for stage in staged.stages for name in stage.writes()][-1]
    shown = (MessageRow(message).run(staged.stages).fields().items() for message in stored if is_found(message, staged))
    values = Counter(as_text(value)[:100] for fields in shown for key, value in fields if composed(key) == name)
    count = Count(step_ms=ALL_MS, search=search, by=(name,), top=1_000, **bounds)
    survey = Survey(search=search, name=name, **bounds)

    assert values == (await surveyed(journal, survey))[1].get(name, (0, {}))[1], search
    del values[""]
    assert values == (await counted(journal, count)).get(0, (0, {}))[1], search
    page = await Scanner(journal).scan(Read(limit=1_000, search=search, **bounds))
    for reply in (page, await Scanner(journal).scan(count), await Scanner(journal).scan(survey)):
        assert sum(misses_a_stage(message, staged) for message in stored) == sum(n for _, n in reply.unmatched)


def regrouped(rng, count):
    """A count as it is, or by some dimensions."""
    dimensions = ["service", "status", "@level", "@shape(service)", "never", "@shape(msg)", "@service", "@host"]
    grouped = replace(count, by=(), by_level=False, group=tuple(rng.sample(dimensions, rng.randint(1, 3))))
    return grouped if rng.random() < 0.4 else count


async def searched(journal, search, after="", before="", *, newest_first=False):
    """The ids that a search finds."""
    page = await search_page(journal, after, 1_000, before=before, newest_first=newest_first, search=search)
    return [message.id for message in page.entries]


def numbers_of(step):
    """All numbers of each group of a step that has few."""
    pairs = {
        value: zip(group.points.numbers, group.points.weights, strict=True) for value, group in step.numbers.items()
    }
    return {value: sorted(point for point, weight in pairs[value] for _ in range(weight)) for value in pairs}


async def counted(journal, request, describe=lambda step: (step.messages, step.values.counts)):
    """The messages and the groups of each step, or another description of it."""
    steps = defaultdict(Summary)
    while True:
        reply = await Scanner(journal).scan(request)
        for step, summary in zip(reply.steps, reply.summaries, strict=True):
            summary.add_to(steps[step.begin_ms])
        if reply.next is None:
            return {begin_ms: describe(step) for begin_ms, step in steps.items()}
        request = replace(request, after=reply.next)


async def surveyed(journal, request):
    """The number of messages, and the messages and values of each field."""
    reply = await Scanner(journal).scan(request)
    return reply.messages, {name: (summary.messages, dict(summary.values)) for name, summary in reply.fields}


as_in_0_4_0 = partial(index_of_format, 12)
as_in_0_5_0 = partial(index_of_format, 14)


@pytest.mark.sampled
@pytest.mark.parametrize("normalises_well", [False, True])
@pytest.mark.parametrize("release", [as_in_0_5_0, nullcontext])
@pytest.mark.shortcuts
async def test_an_index_prunes_no_match_among_colours_and_still_prunes_other_parts(
    release, normalises_well, monkeypatch
):
    monkeypatch.setattr(building, "_normalises_well", lambda _: normalises_well)
    monkeypatch.setattr(building, "SENT_VALUES", 5)
    sizes = SegmentLimits(segment_rows=20, indexed_rows=0)
    journal = MemoryJournal(MemoryTables(), itertools.count(100).__next__, sizes=sizes)
    journal.maintenance.sealing, journal.scan_s = True, math.inf
    messages = [Message(ids.new_id(), "order 5550000 paid", f'{{"ref":"r{number}x"}}') for number in range(40)]
    text = "order 987\x1b[1m6543\x1b[0m \x1b[36muser\x1b[0m=eve 10.1.\x1b[1A2.3"
    rare = messages[30] = Message(messages[30].id, text, canonical({"ref": "\x1b[32mok\x1b[0m"}))
    await journal.commit([range_of(messages)], None)
    with release():
        await journal.engine.sealer.seal_all()

    def parts_left(log):
        parts = [part for segment in log.overlapping("", "~") for part in log.stored_reader(segment).indexes]
        return [pruning.may_match(parse("9876543"), part) for part in parts]

    for query in ("9876543", '"user=eve"', "10.1.2.3", "ref=ok", 'msg~"3 user=e"', r'"\u001b[36muser"'):
        assert [rare.id] == await searched(journal, encoded_search(parse(query))), query
    assert [] == await searched(journal, encoded_search(parse("muser OR 36m")))
    assert [False, True] == await journal.engine.in_background(parts_left)


@pytest.mark.sampled
@pytest.mark.parametrize(("count", "most_bytes"), [(1, 200), (40, 200), (500, 1_500), (500, 200_000)])
def test_filters_have_every_substring_within_their_size(count, most_bytes):
    """A word may begin and end anywhere in a number, an address or an id."""
    rng = random.Random(count)
    texts = [folded(odd_text(rng) + number_or_address(rng)) for _ in range(count)]
    masks = ByteMasks(pa.array(texts))
    bitmap = digit_sequence_bitmap.build(
        digit_sequence_bitmap.full_bitmap([digit_sequence_bitmap.keys_in(masks)]), most_bytes
    )
    addresses = ip_and_mac_bloom_filter.build(
        ip_and_mac_bloom_filter.keys_in(ip_and_mac_bloom_filter.excerpt_of(masks)).unique(), most_bytes
    )
    grams = id_bloom_filter.build(all_grams := id_bloom_filter.grams_in(masks))
    hex_grams = id_bloom_filter.build(all_grams.filter(pc.invert(id_bloom_filter.is_decimal(all_grams))))
    long_numbers = digit_sequence_bitmap.of_long_numbers([digit_sequence_bitmap.keys_in(masks)], most_bytes)

    assert max(len(bitmap), len(addresses)) <= most_bytes
    for word in {text[rng.randrange(len(text)) :][:length] for text in texts for length in (6, 7, 9, 12, 20, 99)}:
        assert not (keys := digit_sequence_bitmap.keys_of_word(word)) or digit_sequence_bitmap.may_have(bitmap, keys), (
            word
        )
        assert not (keys := ip_and_mac_bloom_filter.keys_of_word(word)) or ip_and_mac_bloom_filter.may_have(
            addresses, keys
        ), word
        assert id_bloom_filter.may_have(grams, id_bloom_filter.keys_of_word(word)), word
        assert id_bloom_filter.may_have(
            hex_grams, id_bloom_filter.without_decimal(id_bloom_filter.keys_of_word(word))
        ), word
        assert digit_sequence_bitmap.may_have(
            long_numbers, digit_sequence_bitmap.keys_of_word(word, digit_sequence_bitmap.LONG_DIGITS)
        ), word


def test_masks_find_what_regular_expressions_find():
    rng = random.Random(1)
    texts = [folded(odd_text(rng)) for _ in range(300)] + ["", "f" * 70 + "1" + "f" * 300, "1.2.3.", "1:2.3:4.5", "9"]
    masks = ByteMasks(pa.array(["skipped 1234567", *texts])[1:])

    grams = [gram.encode() for text in texts for gram in re.findall("[0-9a-f]{8}", text)]
    numbers = [int(digits) for text in texts for digits in re.findall("(?=([0-9]{6}))", text)]
    addresses = {key for text in texts for key in ip_and_mac_bloom_filter.keys_of_word(text)}
    assert grams == [key.to_bytes(8, "little") for key in id_bloom_filter.grams_in(masks).to_pylist()]
    assert numbers == digit_sequence_bitmap.keys_in(masks).to_pylist()
    assert addresses <= set(ip_and_mac_bloom_filter.keys_in(ip_and_mac_bloom_filter.excerpt_of(masks)).to_pylist())
    expected = [re.sub("[a-f]*[0-9][0-9a-f]*", "0", text) for text in texts]
    assert expected == normalised_texts.normalise(pa.array(texts)).to_pylist()


@pytest.mark.parametrize("longest", [32, 33, 38])
def test_a_word_that_nearly_fills_the_longest_value_is_found_at_each_place(longest):
    value = f"{random.Random(longest).getrandbits(160):040x}"[:longest]
    grams = id_bloom_filter.build(id_bloom_filter.grams_in(ByteMasks(pa.array(["1", value]))))

    for start in range(longest - 32 + 1):
        assert id_bloom_filter.may_have(grams, id_bloom_filter.keys_of_word(value[start : start + 32], longest - 32))


def test_an_index_keeps_no_unused_entry_of_a_dictionary():
    """It may be the value of an erased message."""
    times = [START_MS, START_MS + 1]
    columns = {
        "id": [ids.first_id(time_ms) for time_ms in times],
        "time": pa.array(times, pa.timestamp("ms")),
        "layout": [b"\x01", b"\x01"],
        "msg": ["a", "b"],
        "overflow": pa.array([[], []], OVERFLOW_TYPE),
        "level": pa.array(["info", None]),
        "field.user": pa.array(["ann", "bob"]),
    }
    encoded = {
        "level": pa.DictionaryArray.from_arrays(pa.array([1, None], pa.int8()), ["fatal", "info"]),
        "field.user": pa.DictionaryArray.from_arrays(pa.array([1, 2], pa.int8()), ["erased", "ann", "bob"]),
    }

    plain = building.build([pa.record_batch(columns)], ["user"], 0, lambda: None)
    assert plain == building.build([pa.record_batch(columns | encoded)], ["user"], 0, lambda: None)


@pytest.mark.slow
@pytest.mark.parametrize("is_large", [False, True])
@pytest.mark.parametrize("release", [as_in_0_3_0, as_in_0_4_0])
async def test_an_outdated_index_is_ignored_until_it_is_rebuilt_and_keeps_no_erased_value(tmp_path, is_large, release):
    path, sizes = tmp_path / "journal.sqlite", SegmentLimits(segment_rows=200)
    text, fields = "order {} from {} by 2001:db8::{}", '{{"peer":"192.168.7.{}"}}'
    messages = [Message(ids.new_id(), text.format(5550000, "10.1.2.4", 7), fields.format(1)) for _ in range(600)]
    rare = messages[300] = Message(messages[300].id, text.format(9876543210, "110.1.2.34", 85), fields.format(25))
    queries = ['"8765432"', "*654321*", "9876543210", "10.1.2.3", "2001:DB8::8", "192.168.7.2", 'msg~"order 987654"']

    async def parts_left():
        def count(log):
            parts = [part for segment in log.overlapping("", "~") for part in log.stored_reader(segment).indexes]
            return {sum(pruning.may_match(parse(query), part) for part in parts) for query in queries}

        return await journal.engine.in_background(count)

    with closing(SqliteJournal(path, "test", "a:1", sizes=sizes)) as journal, release():
        journal.maintenance.sealing = True
        await journal.commit([range_of(messages)], None)
        await (journal.engine.compactor.compact() if is_large else journal.engine.sealer.seal_all())
    execute(path, "UPDATE segment_states SET has_index = 1")
    with closing(SqliteJournal(path, "test", "a:1", sizes=sizes)) as journal:
        for expected in ({0}, {1}):
            assert expected == await parts_left()
            for query in queries:
                assert [rare.id] == await searched(journal, encoded_search(parse(query)))
            while await journal.engine.compactor.add_index() or await journal.engine.compactor.merge():
                pass
        await commit_own(journal, await journal.plan_erasure(rare.id))
        await journal.engine.compactor.compact()
        assert {0} == await parts_left()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
async def test_what_an_index_proves_of_all_messages_holds_for_each(seed):
    """Most fields of a part have one value or few, as in the run of one service."""
    rng, sizes = random.Random(seed), SegmentLimits(segment_rows=4, indexed_rows=0)
    journal = MemoryJournal(MemoryTables(), itertools.count(100).__next__, sizes=sizes)
    journal.maintenance.sealing = True
    names = ["web", "web", "Web", "db-1", "-", "", "\x1b[31mweb", 500, '["web"]']
    texts = [*["ok"] * 9, "service=web", 'a status="500"', "ser\x1b[1mvice=db-1", "Nov 24 08:00:00 h web[7]: error"]
    messages = []
    for _ in range(12):
        choices = {name: rng.sample(names, rng.randint(1, 2)) for name in ("service", "app", "service.name", "host")}
        choices |= {"status": rng.sample([200, 500, "500"], 2), "level": ["error"]}
        choices = {name: choices[name] for name in ("service", *rng.sample([*choices], 2))}
        for _ in range(4):
            fields = {name: rng.choice(values) for name, values in choices.items() if rng.random() < 0.93}
            messages.append(Message(ids.new_id(), rng.choice(texts), canonical(fields) if fields else ""))
    await journal.commit([range_of(messages)], None)
    await journal.engine.sealer.seal_all()
    queries = ["service=web", "service=db-1", "service=w*", "@service=web", "host=web", "@host=web", "app=*"]
    conditions = [*map(parse, [*queries, "status=500", "status>=500", "level=error", "error"])]
    conditions += [random_condition(rng, messages) for _ in range(30)]
    conditions += map(condition_tree.Not, conditions[:])

    def check(log):
        proofs = Counter()
        for part in (part for segment in log.overlapping("", "~") for part in log.stored_reader(segment).indexes):
            within = [message for message in messages if part.entry.first_id <= message.id <= part.entry.last_id]
            decoded = [DecodedMessage(message.msg, message.fields) for message in within]
            for condition in conditions:
                if pruning.all_match(condition, part):
                    proofs["all"] += 1
                    assert all(message.satisfies(condition) for message in decoded), condition
                if not pruning.may_match(condition, part):
                    assert not any(message.satisfies(condition) for message in decoded), condition
                omissions = OmissionCheck(Count(step_ms=ALL_MS, search=encoded_search(condition)))
                omissions.add_part(part)
                proofs[omissions.holds] += 1
                for omission in omissions_of(condition) if omissions.holds else ():
                    assert not any(message.satisfies(omission.missed) for message in decoded), omission
        return proofs

    proofs = await journal.engine.in_background(check)
    assert min(proofs["all"], proofs[True], proofs[False]) > 10


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(1))
async def test_indexed_scans_equal_plain_ones(seed, monkeypatch):
    """With odd text, erasures, pending retention, segments of 4a33425, a set of runs, and overlapping segments."""
    rng, messages, time_ms = random.Random(seed), [], START_MS
    if (
        seed % 2
    ):  # as in a part of the usual size: fields with many values are hashed, and random text has no normalised texts
        for limit in LOW_LIMITS:
            monkeypatch.setattr(*limit)
    sizes = SegmentLimits(segment_rows=60, group_rows=24, indexed_rows=0)
    journal = MemoryJournal(MemoryTables(), itertools.count(100).__next__, sizes=sizes, clock=lambda: START_MS / 1_000)
    journal.maintenance.sealing, journal.scan_s = True, math.inf
    for number in range(7):
        times = sorted(time_ms + rng.randrange(-20_000, 400_000) for _ in range(60))
        batch, time_ms = [odd_message(rng, at) for at in times], times[-1]
        batch = [coloured(rng, message) if number % 4 and rng.random() < 0.3 else message for message in batch]
        await journal.commit([range_of(batch, after=len(messages))], None)
        messages += batch
        journal.engine.sizes = sizes._replace(indexed_rows=1_000) if number == 4 else sizes
        with as_in_0_3_0() if number == 5 else as_in_0_5_0() if number == 6 else nullcontext():
            await journal.engine.sealer.seal_all()
        while number == 3 and await journal.engine.compactor.merge(eager=True):
            pass
    assert divided_sets(journal.tables.folder.files)
    messages.sort()
    removed = [*messages[:20], *rng.sample(messages[20:], 2)]
    await commit_own(journal, await journal.plan_cutoffs(messages[19].id))
    for message in removed[20:]:
        await commit_own(journal, await journal.plan_erasure(message.id))
    stored = {message.id: DecodedMessage(message.msg, message.fields) for message in messages if message not in removed}

    for number in range(26):
        has_aggregates = number < 4  # they take ten scans, and a search takes one
        has_stages = has_aggregates and number % 3 == 0
        search = encoded_search(query := (random_staged_query if has_stages else random_condition)(rng, messages))
        after, before = sorted(message.id for message in rng.sample(messages, 2)) if rng.random() < 0.3 else ("", "")
        newest_first, bounds = rng.random() < 0.5, {"after": after, "before": before}
        in_range = {key: message for key, message in stored.items() if after < key < (before or "~")}
        expected = [key for key, message in in_range.items() if is_found(message, staged_of(search))]
        if has_stages:
            await check_stages(journal, search, in_range.values(), bounds)
            assert expected == await searched(journal, encoded_search(combined([query])), after, before), search
        found = await searched(journal, search, after, before, newest_first=newest_first)
        assert expected == (found[::-1] if newest_first else found), search
        if not has_aggregates:
            continue

        search = rng.choice([search, search, NO_SEARCH])
        by = rng.choice([(), ("service",), ("status", "service"), ("never", "level"), ("rare",), ("@host", "@service")])
        step_ms, by_level = rng.choice([7_000, 60_000, 300_000, ALL_MS][has_stages:]), not by and rng.random() < 0.7
        count = regrouped(rng, Count(step_ms=step_ms, search=search, by=by, by_level=by_level, top=1_000, **bounds))
        survey = Survey(search=search, name=rng.choice(NAMES if seed % 2 else ["", "", *NAMES]), **bounds)
        indexed = await counted(journal, count), await surveyed(journal, survey)
        statistics = replace(count, of=rng.choice(["took", "took", "status", "never"]))
        points = await counted(journal, statistics, numbers_of)
        assert indexed[0] == await counted(journal, statistics), statistics
        with patched(FileReader, "indexes", ()):
            assert (await counted(journal, count), await surveyed(journal, survey)) == indexed, (count, survey)
            assert await counted(journal, statistics, numbers_of) == points, statistics


NUMBER_KINDS = [
    lambda rng: rng.randrange(-3, 9),
    lambda rng: round(rng.lognormvariate(1, 2), 1),
    lambda rng: rng.choice(["7", "7.0", "007", " 8 ", "+9", "-0", "1e2", "\x1b[1m90\x1b[0m", 7, 7.0]),
    lambda rng: rng.choice([int, str])(rng.choice([1, -1]) * (2**53 + rng.randrange(-1, 3))),
    lambda rng: rng.choice([1, 2, 500, "-", "", "5ms", True, "1e999", "[3]"]),
    lambda _: None,
]
RANKINGS = [
    "| sort n {order} | limit {limit} | fields @time, n, msg",
    "n<1e9 | sort n {order}, host desc | fields msg, n | limit {limit}",
    "host=a | fields msg, n as m, host as n | sort m {order} | limit {limit}",
    "| math 0 - n as n | sort n {order} | limit {limit} | fields msg, n",
    "n>-99 n<99 | sort n {order} | limit {limit} | fields msg, n",
]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(1))
async def test_bounds_and_thresholds_of_numbers_change_no_answer(seed):
    """With numbers as strings, mixed types, huge integers, ties, erased extremes, and segments that overlap."""
    rng, node, stored = random.Random(seed), Node(segment_rows=24, group_rows=8, indexed_rows=0), []
    for number, make in enumerate(rng.sample(2 * NUMBER_KINDS, 2 * len(NUMBER_KINDS))):
        batch = []
        for row in range(24):
            fields = {"host": rng.choice("ab"), "n": make(rng)}
            fields = {name: value for name, value in fields.items() if value is not None and rng.random() < 0.8}
            batch.append(new_message(f"{number} {row}", ms=START_MS + 9 * number + rng.randrange(11), **fields))
        extreme = new_message(ms=START_MS + 9 * number, n=rng.choice([1e30, -1e30]))
        await node.add_sealed(batch if number % 4 else [*batch[1:], extreme])
        stored += batch if number % 4 else batch[1:]
        if not number % 4:
            await commit_own(node.journal, await node.journal.plan_erasure(extreme.id))
    stored.sort()

    for bound in (-3, 0, 8, 100, 2**53, 2**53 + 1, -(2**53) - 1):
        term = condition_tree.Compare("n", rng.choice(["<", "<=", ">", ">="]), str(bound))
        for condition in (term, condition_tree.Not(term)):
            expected = [message.id for message in stored if DecodedMessage(*message[1:3]).satisfies(condition)]
            assert expected == await searched(node.journal, encoded_search(condition)), condition
    for template, order in itertools.product(RANKINGS, ["asc", "desc"]):
        query = template.format(order=order, limit=rng.choice([1, 3, 30]))
        (ranked,) = await Scanner(node.journal).table(table_request(query))
        with patched(ranking, "MOST_ROWS", 0), patched(FileReader, "indexes", ()):
            (plain,) = await Scanner(node.journal).table(table_request(query))
        assert replace(plain, is_readable=ranked.is_readable, omits_nothing=ranked.omits_nothing) == ranked, query


async def test_a_scan_of_bulky_sections_and_columns_evicts_no_index(monkeypatch):
    monkeypatch.setattr("nodes.storage.segments.index.part_index_reader.BULKY_BYTES", 300)
    node = Node(segment_rows=200)
    await node.add_sealed([new_message("paid", ms=START_MS + row, n=row // 2) for row in range(600)])
    segments = node.journal.engine.segments
    absent = encoded_search(parse("deadlock"))
    await searched(node.journal, absent)
    segments.indexes.limit_bytes = segments.indexes.size_bytes + 1_000
    segments.cache_budget.limit_bytes = 3 * segments.indexes.limit_bytes

    await node.table("paid | stats sum(n)")
    await node.scan(Survey())

    with patched(FileReader, "_read_end", None):
        assert [] == await searched(node.journal, absent)


@pytest.mark.slow
@pytest.mark.shortcuts
async def test_rare_matches_stay_cached_although_their_row_groups_do_not():
    node = Node(indexed_rows=0)
    messages = [new_message("paid" if row % 10 else f"quota-{row}", ms=START_MS + row) for row in range(40)]
    await node.add_sealed(messages)
    node.journal.engine.segments.decoded.limit_bytes = 0
    search = encoded_search(parse("quota-20"))
    await searched(node.journal, search)

    with columns_read() as names:
        assert [messages[20].id] == await searched(node.journal, search)
    assert not names
    await commit_own(node.journal, await node.journal.plan_erasure(messages[10].id))
    assert [messages[20].id] == await searched(node.journal, search)


@pytest.mark.shortcuts
async def test_bounds_spare_reads_and_keep_no_erased_number():
    node = Node(segment_rows=40, indexed_rows=0)
    messages = [new_message(ms=START_MS + row, n=str(row) if row else 987_654) for row in range(120)]
    await node.add_sealed(messages)

    def highest(log):
        parts = [part for segment in log.overlapping("", "~") for part in log.stored_reader(segment).indexes]
        return max(part.entry.number_bounds["field.n"][1] for part in parts)

    with columns_read() as names:
        assert [messages[0].id] == await searched(node.journal, encoded_search(parse("n>119")))
        assert [["987654"]] == list((await node.table("| sort n desc | limit 1 | fields n")).rows())
    assert 1 == len(names)
    await commit_own(node.journal, await node.journal.plan_erasure(messages[0].id))
    await node.journal.engine.compactor.compact()
    assert 119 == await node.journal.engine.in_background(highest)


@pytest.mark.slow
def test_a_value_that_matches_a_pattern_has_the_words_that_the_pattern_requires():
    """For any syntax, also one that is not understood."""
    rng, with_words = random.Random(1), 0
    syntax = [
        *"aabbcK  |()?*+.^${}[]-",
        "(?:",
        "(?i)",
        "(?-i)",
        "(?P<n>",
        "(?P<e\u0301>",
        "{2}",
        "{0,1}",
        "[a-c]",
        "[]a]",
        "[^]b]",
    ]
    syntax += [
        r"\.",
        r"\d",
        r"\b",
        r"\x61",
        r"\Qa\E",
        r"\pL",
        "[[:alpha:]]",
        r"[\]b]",
        r"\(",
        "[^][:space:]]",
        "[]abc[]",
        "abc",
        "cab",
        "é",
    ]

    def has(required, text):
        if isinstance(required, str):
            return required in text
        return (all if required.needs_all else any)(has(item, text) for item in required.items)

    texts = ["".join(rng.choices([*"abc ].({}\u212a", "abc", "cab", "1"], k=rng.randrange(9))) for _ in range(150)]
    for _ in range(4_000):
        try:
            term = condition_tree.Regex("a", "".join(rng.choices(syntax, k=rng.randrange(1, 8))))
        except ValueError:
            continue
        if not has(required := required_substrings.required_by(term), ""):
            with_words += 1
            assert [] == [text for text in texts if not has(required, folded(text)) and term.accepts(text)], term
    assert with_words > 300


TRACE_ID, UUID = "4bf92f3577b34da6a3ce929d0e0e4736", "38101a0b-2096-447d-96ea-a692162415ae"


def journal_in(folder):
    sizes = SegmentLimits(segment_rows=2_400, group_rows=300)
    journal = SqliteJournal(folder / "journal.sqlite", "test", "a:1", sizes=sizes)
    journal.maintenance.sealing, journal.scan_s = True, math.inf
    return closing(journal)


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    """The folder that `journal` copies, and the id of its secret."""
    rng, folder = random.Random(1), tmp_path_factory.mktemp("indexed")
    messages = [
        Message(
            ids.id_at((START_MS + 250 * number) * 10**6, number),
            f"{rng.choice(['Connection to', 'ERROR in'])} blk_{rng.getrandbits(60)} after {number} ms",
            canonical(
                {
                    "service": rng.choice(["web", "db"]),
                    "status": rng.choice([200, 500]),
                    "trace_id": f"{rng.getrandbits(128):032x}",
                    "session": rng.randbytes(9).hex().replace("1", "Z"),
                }
            ),
        )
        for number in range(7_200)
    ]
    fields = canonical({"service": "classified", "trace_id": TRACE_ID, "session": "tOkEn"})
    messages[3_000] = messages[3_000]._replace(msg=f"the secret of req-{UUID}", fields=fields)
    with journal_in(folder) as journal:
        asyncio.run(journal.commit([range_of(messages)], None))
        asyncio.run(journal.engine.sealer.seal_all())
    return folder, messages[3_000].id


@pytest.fixture
def journal(original, tmp_path):
    """A journal with three segments like those of a service. Only the second has a secret, and the ids above."""
    folder, secret_id = original
    shutil.copytree(folder, tmp_path, dirs_exist_ok=True)
    with journal_in(tmp_path) as journal:
        journal.secret_id = secret_id
        yield journal


@contextmanager
def columns_read():
    """Collects the names of the segments of which columns are read."""
    names, read = set(), FileReader._verified

    def column(reader, *arguments):
        names.add(reader.segment.name)
        return read(reader, *arguments)

    with patched(FileReader, "_verified", column):
        yield names


@pytest.mark.slow
async def test_questions_read_only_the_segments_that_their_indexes_leave(journal):
    """A rare word or an id needs one segment, and usual counts and the field list need none."""
    rare = ["secret", "ECRE", 'msg~"s(e|x)cret of"', "msg=*secret*", UUID, TRACE_ID, TRACE_ID[3:], "service=classified"]
    for query in [
        *rare,
        f"trace_id={TRACE_ID}",
        "session=token",
        "secret OR deadlock",
        "sec*t",
        'secret | extract "of <a>" a=req*',
    ]:
        with columns_read() as names:
            assert [journal.secret_id] == await searched(journal, encoded_search(parse(query)))
        assert len(names) <= 1, query

    with columns_read() as names:
        assert [] == await searched(journal, encoded_search(parse("deadlock OR other=1 OR level=fatal")))
        bars = await counted(journal, Count(step_ms=300_000, by_level=True))
        failures = await counted(
            journal, Count(step_ms=ALL_MS, search=encoded_search(parse("status>=500")), by=("service",))
        )
        connections = await counted(journal, Count(step_ms=ALL_MS, search=encoded_search(parse("connection"))))
        messages, fields = await surveyed(journal, Survey())
    assert not names
    assert [1_200] * 6 == [messages for messages, _ in bars.values()]
    assert {"web", "db"} == failures[0][1].keys()
    assert 7_199 == connections[0][0] + sum(levels["error"] for _, levels in bars.values())
    assert 7_200 == messages
    assert 1 == fields["service"][1]["classified"]


@pytest.mark.slow
async def test_a_part_that_is_full_of_numbers_still_rules_out_a_long_one(journal):
    """Each text has a block id."""
    (message,) = (await search_page(journal, journal.secret_id, 1, search=NO_SEARCH)).entries
    block = re.search(r"blk_(\d+)", message.msg)[1]

    for query in (f"blk_{block}", block, f'"{block[3:16]}"'):
        with columns_read() as names:
            assert [message.id] == await searched(journal, encoded_search(parse(query)))
        assert len(names) <= 1, query
    assert [message.id] == await searched(journal, encoded_search(parse(f'"_{block[:6]}"')))


@pytest.mark.slow
async def test_indexes_serve_labels_like_the_fields_behind_them(journal):
    service, level, session = (Label(name).subject for name in ("service_name", "detected_level", "session"))
    for term in (
        condition_tree.OneOf(service, ("classified", "WEB", *map(str, range(500)))),
        condition_tree.OneOf(session, ("tOkEn",)),
    ):
        with columns_read() as names:
            assert [journal.secret_id] == await searched(journal, encoded_search(term))
        assert len(names) <= 1, term

    with columns_read() as names:
        search = encoded_search(condition_tree.OneOf(service, ("web", "db")))
        steps = await counted(journal, Count(step_ms=ALL_MS, search=search, group=(service, level)))
    assert set() == names
    assert 7_199 == steps[0][0]
    assert 4 == len(steps[0][1])


@pytest.mark.slow
async def test_a_page_may_span_row_groups_of_which_only_some_have_cached_texts(journal):
    """A search for an id caches the texts of one row group."""
    await searched(journal, encoded_search(parse(UUID)))

    found = await searched(journal, encoded_search(parse("service=*")), ids.first_id(START_MS + 250 * 2_900))

    assert 1_000 == len(found)
    assert journal.secret_id in found


@pytest.mark.slow
async def test_a_number_within_an_id_is_found_in_any_row_group():
    """Row groups whose undecoded pages lack it are not read."""
    rng, sizes = random.Random(1), SegmentLimits(segment_rows=1_200, group_rows=200)
    journal = MemoryJournal(MemoryTables(), itertools.count(100).__next__, sizes=sizes)
    journal.maintenance.sealing, journal.scan_s = True, math.inf
    traces = {ids.new_id(): f"{rng.getrandbits(128):032x}" if number % 9 else "" for number in range(1_200)}
    messages = [Message(key, "paid", canonical({"trace": trace}) if trace else "") for key, trace in traces.items()]
    await journal.commit([range_of(messages)], None)
    await journal.engine.sealer.seal_all()

    for number in rng.sample(re.findall(r"\d{5}", " ".join(traces.values())), 12):
        expected = [key for key, trace in traces.items() if number in trace]
        assert expected == await searched(journal, encoded_search(parse(f'"{number}"')))


@pytest.mark.slow
async def test_an_erased_value_leaves_the_index(journal, tmp_path):
    """No answer has it from the commit on, and no section once the file is rewritten."""

    def is_kept(log):
        parts = [part for segment in log.overlapping("", "~") for part in log.stored_reader(segment).indexes]
        return any(
            b"secret" in part.normalised_texts("msg") or "classified" in part.values("service").values for part in parts
        )

    await commit_own(journal, await journal.plan_erasure(journal.secret_id))

    assert await journal.engine.in_background(is_kept)
    assert "classified" not in (await surveyed(journal, Survey()))[1]["service"][1]
    assert "classified" not in (await counted(journal, Count(step_ms=ALL_MS, by=("service",))))[0][1]
    await journal.engine.compactor.compact()
    assert not await journal.engine.in_background(is_kept)
    assert not any(b"classified" in file.read_bytes() for file in tmp_path.rglob("*.parquet"))
    assert [(7_199,)] == duckdb.connect().read_parquet(f"{journal.engine.segments.folder.path}/*.parquet").count(
        "msg"
    ).fetchall()


@pytest.mark.slow
async def test_a_file_of_an_earlier_release_gains_an_index(tmp_path):
    path, sizes = tmp_path / "journal.sqlite", SegmentLimits(segment_rows=300)
    messages = [Message(ids.new_id(), f"{number} {'needle' if number == 400 else 'hay'}") for number in range(900)]

    with closing(SqliteJournal(path, "test", "a:1", sizes=sizes._replace(indexed_rows=10**6))) as journal:
        journal.maintenance.sealing = True
        await journal.commit([range_of(messages)], None)
        await journal.engine.sealer.seal_all()
    execute(path, "DELETE FROM segment_states")
    with closing(SqliteJournal(path, "test", "a:1", sizes=sizes)) as journal:
        for unindexed in (3, 2, 1, 0):
            with columns_read() as names:
                assert [] == await searched(journal, encoded_search(parse(f"nothing{unindexed}")))  # not cached
            assert [messages[400].id] == await searched(journal, encoded_search(parse("needle")))
            assert unindexed == len(names)
            assert (unindexed > 0) == await journal.engine.compactor.add_index()
        assert not await journal.lacking(messages)


@pytest.mark.slow
@pytest.mark.parametrize("damaged", ["directory", "section"])
async def test_a_damaged_index_fails_the_search(journal, damaged):
    """It must not rule out what the segment has."""
    file = sorted(journal.engine.segments.folder.path.glob("*.parquet"))[1]
    data = bytearray(file.read_bytes())
    end = data.rindex(stored_format.MAGIC) - 8
    start = end - stored_format.TRAILER.unpack_from(data, end)[0]
    for position in [start + 20] if damaged == "directory" else range(start - 30_000, start, 20):
        data[position] ^= 1
    file.write_bytes(data)

    with pytest.raises(StoreError, match="index"):
        await searched(journal, encoded_search(parse("secret")))
    assert [file.name] == list(journal.engine.segments.damaged)
