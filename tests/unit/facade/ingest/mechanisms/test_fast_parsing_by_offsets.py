"""Reading a file by the shapes of its lines stores exactly what the plain reading does."""

import base64
import json
import random
import re

import pytest

from common.config import Limits
from common.formats.lines import compile_and_parse, regex_search_cache
from common.formats.lines.catalog import FormatCatalog, builtins
from common.formats.lines.format_schema import FormatDescription
from facade.ingest import stream_label_caches
from facade.ingest.encoding.message_maker import MessageMaker
from facade.ingest.filters.per_topic_masks_and_drops import Filters
from facade.ingest.parsing import fast_parsing_by_offsets
from facade.ingest.parsing.field_offset_plans import Planner
from facade.ingest.parsing.format_choice import FormatChoice
from facade.ingest.parsing.record_text_parser import LineReader
from facade.ingest.pipeline import IngestPipeline
from facade.ingest.protocols import collector_chunks
from facade.ingest.protocols.body_formats import FormatOptions

DETECTING = FormatCatalog()
POSTGRESQL = "2025-11-04 08:00:10.101 UTC [101] ann1@shop LOG:  "
PREFIXES = (
    *("", "", "", "", "Nov  4 08:00:10 web1 {}[101]: ", "2025-11-04T08:00:10.000000+01:00 web1 {}[10]: "),
    *("Nov  4 08:00:10 web1 {} ", "{}-1  | ", "2025-11-04T08:00:10Z ", "<11>Nov  4 08:00:10 web1 {}: "),
    *("Nov  4 08:00:10 1a0b1c0d1e0f {}[1]: ", "2025-11-04T08:00:10Z stdout F ", "Nov  4 08:00:10 web1 apache2: "),
)
ENDINGS = (
    *(" host=web1", " pid=101", " n=10", " n=1 n=1", " a1=1 a0=1", " uid=1 euid=0", ' q="10"', " took=1.10", " v=1.10"),
    *(" level=1", " service=shop1", " job=10", " zone=a1", " zone_extracted=a1", " (m=-1, k=01)", " ids=1, 10", " 10"),
    *(" id=1a0b1c0d1e0f", " [0b6e2f0c-5d1a-4c3e-9f47-8a2b1c9d7e60]", r' e="\u0031 1"', " user=ann1", " status=101"),
    *(" t='1 0'", " l=[1, 0]", " x=1,y=1;", " is 1.", " é1", ' {"n":10}', " threefold.n=1", " collector.host=web1"),
)
NEIGHBOURS = (
    *("", "  at 10", "plain 10", 'Traceback (most recent call last):\n  File "a.py", line 1, in f\nKeyError: 1'),
    *('{"msg":"hello"}', "a.py:1: UserWarning: old", "Nov  4 08:00:10 web1 shop started", "ERROR: 10"),
)
USERS_FORMATS = {
    "a changed built-in one": {
        "postgresql": FormatDescription(extras=(r"(?P<class>1\d)\b", r"n=(?P<code>\d+)"), level_field="code",
                                        levels={"10": "error"}),
    },
    "a confirmed one": {"nginx-error": FormatDescription(extras=(r"\*(?P<status>\d{3})",), levels={"1xx": "warn"})},
    "a template": {"own": FormatDescription(services=("postgres",), pattern=("<time> [1<pid>] <who> <msg>",))},
    "with a start": {"own": FormatDescription(services=("postgres",), start=r".*\[10", regexp=(r"\[(?P<pid>\d+)",))},
    "of another service": {"own": FormatDescription(services=("apache2",), start=".*1", pattern=("<word> <msg>",))},
}  # fmt: skip


@pytest.fixture(autouse=True)
def _no_plans(monkeypatch):
    monkeypatch.setattr(fast_parsing_by_offsets, "_CACHE", fast_parsing_by_offsets.PlanCache())


def collected(lines, service, catalog=DETECTING, most_fields=100):
    """The number of bytes that a server takes of a growing file, and the text, time and fields of their records."""
    defaults = {"collector.host": "web0"}
    options = FormatOptions(formats=FormatChoice(catalog), default_fields=defaults)
    pipeline = IngestPipeline(MessageMaker(Limits(fields=most_fields)), Filters({}, has_topics=False), options)
    data = base64.b64encode("".join(f"{line}\n" for line in lines).encode()).decode()
    chunk = {"data": data, "end": "open", "fields": {"collector.service": service, "zone": "a1"}}
    body = json.dumps({"key": "a" * 32, "chunks": [chunk]}).encode()
    reader = collector_chunks.ChunkReader(body, options.timestamps, defaults, formats=options.formats)
    records = [
        (record.text, record.time, record.dated, repr(record.fields))
        for batch in pipeline.collected_parts(reader)
        for record in batch.records()
    ]
    return [*records, reader.results[0].taken]


def assert_read_alike(lines, *arguments):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(fast_parsing_by_offsets, "LONGEST_LINE", -1)
        patch.setattr(regex_search_cache, "MAX_CACHED_BYTES", -1)
        patch.setattr(compile_and_parse, "USUAL_CHARACTERS", -1)
        patch.setattr(collector_chunks._GrowingFile, "_entry_start_near_end", lambda *_: 0)
        plain = collected(lines, *arguments)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(fast_parsing_by_offsets, "SIGHTINGS", 1)
        for record, expected in zip(collected(lines, *arguments), plain, strict=True):
            assert record == expected


def varied(chance, text):
    """A text of the same shape. Few digits change, mostly to 0 or 1, so that values often repeat each other."""
    share = chance.choice((0.03, 0.1, 0.4))
    text = re.sub(r"(?<=\d)[a-f](?=\d)", lambda _: chance.choice("af1"), text)
    return re.sub(r"\d", lambda digit: chance.choice("00112579") if chance.random() < share else digit[0], text)


def random_file(chance, examples, service, models):
    lines = []
    for _ in range(models):
        prefix = chance.choice(PREFIXES).format(service)
        first, *others = chance.choice(examples).split("\n")
        first += "".join(chance.choices(ENDINGS, k=chance.randrange(4)))
        model = "\n".join(prefix + line for line in (first, *others))
        lines.append(model)
        lines += [varied(chance, model if chance.random() < 0.9 else chance.choice(NEIGHBOURS)) for _ in range(8)]
    return lines


@pytest.mark.parametrize(("seed", "models", "stride"), [(0, 2, 8), pytest.param(1, 4, 1, marks=pytest.mark.slow)])
def test_every_builtin_format_is_read_alike(seed, models, stride):
    for name, description in list(builtins().items())[::stride]:
        chance = random.Random(f"{seed} {name}")
        service = description.names[0].replace("*", "") if description.names else "shop"
        lines = random_file(chance, [example.text for example in description.examples], service, models)
        catalog = chance.choice([DETECTING] * 7 + [FormatCatalog(detects=False)])
        assert_read_alike(lines, chance.choice((service, service, "shop")), catalog, chance.choice((100, 100, 12)))


@pytest.mark.sampled
@pytest.mark.parametrize("models", [6, pytest.param(35, marks=pytest.mark.slow)])
@pytest.mark.parametrize("name", USERS_FORMATS)
def test_the_formats_of_users_are_read_alike(name, models):
    examples = [f"{POSTGRESQL}done n=10", "2025/11/04 08:00:10 [error] 1#1: *101 failed"]
    lines = random_file(random.Random(name), examples, "postgres", models)
    assert_read_alike(lines, "postgres", FormatCatalog(USERS_FORMATS[name]))


@pytest.mark.parametrize(
    ("template", "values"),
    [
        ("Nov  4 08:00:10 web1 shop[7]: paid host=web{}", "1 2"),
        ("Nov  4 08:00:10 web{} shop[7]: paid host=web1", "1 2"),
        ("Nov  4 08:00:10 web1 su[7]: pam_unix(polkit-{}:session): session opened for user ann", "1 2"),
        (POSTGRESQL + "done pid={}", "101 102"),
        (POSTGRESQL + "done n={}", "17 07 -1 -0"),
        (POSTGRESQL + "done n=1 n={}", "1 2"),
        (POSTGRESQL + "done n{}=1", "1 2"),
        (POSTGRESQL + "done zone=a{}", "1 2"),
        (POSTGRESQL + "done id={}", "a0b1c2d3e4f5 ffffff000000"),
        ("2025-11-04 08:00:{}.000 UTC [101] LOG:  done", "10 11 99"),
        ("[Tue Nov {} 08:00:10 2025] [error] [client 192.0.2.7] denied", "04 05 31"),
        ("Nov  4 08:00:10 web1 systemd[1]: shop{}.service: Failed with result 'exit-code'.", "1 2"),
    ],
)
def test_a_digit_may_change_more_than_its_own_field(template, values):
    assert_read_alike(list(map(template.format, values.split())) * 4, "postgres")


def count_calls(monkeypatch, owner, name):
    calls = []
    method = getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *arguments, **options: calls.append(1) or method(*arguments, **options))
    return calls


def test_few_lines_of_a_frequent_shape_are_parsed(monkeypatch):
    readings = count_calls(monkeypatch, LineReader, "_read_without_format")
    matches = count_calls(monkeypatch, compile_and_parse.CompiledFormat, "_matches")
    *records, _ = collected([f"{POSTGRESQL}connected: host=::1 port={port}" for port in range(100, 300)], "postgres")
    assert "'port': 298" in records[-1][-1]
    assert len(readings) < 10
    assert len(matches) < 10


@pytest.mark.parametrize(
    ("template", "service"),
    [
        ("[Tue Nov 04 08:00:10 2025] [error] [client 192.0.2.{}] denied", "apache2"),
        ("Nov  4 08:00:10 web1 systemd-logind[7]: Removed session {}.", "auth"),
    ],
)
def test_a_sliced_line_is_not_matched_again(monkeypatch, template, service):
    matches = count_calls(monkeypatch, compile_and_parse.CompiledFormat, "_matches")
    collected(map(template.format, range(100, 200)), service)
    assert 0 < len(matches) < 20


def test_a_shape_that_does_not_repeat_gets_no_plan_and_is_matched_once(monkeypatch):
    monkeypatch.setattr(fast_parsing_by_offsets, "COUNTED_TEXTS", 20)
    plans = count_calls(monkeypatch, Planner, "plan")
    matches = count_calls(monkeypatch, compile_and_parse.CompiledFormat, "_matches")
    collected([POSTGRESQL + "x" * length for length in range(1, 101)], "postgres")
    assert not plans
    assert len(matches) == 100
    assert len(fast_parsing_by_offsets._CACHE.sightings) <= 20


def test_lines_are_read_alike_while_plans_are_dropped(monkeypatch):
    monkeypatch.setattr(stream_label_caches, "CACHE_CHARACTERS", 1_000)
    lines = [f"{POSTGRESQL}{'x' * (number // 3 % 9)}y host=web{number % 2} n={number}" for number in range(60)]
    assert_read_alike(lines, "postgres")
