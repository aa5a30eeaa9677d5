"""The examples of each language, by every route. A failure says what the language's file lacks."""

import asyncio
import json
import re

import pytest
import re2

from common.formats.line_joiner import shows_time
from common.formats.stack_trace_languages.catalog import LANGUAGES
from common.formats.stack_trace_languages.language_interface import any_of
from common.query.error_tracking.root_cause_exception import CLUE, root_cause
from nodes.storage.value_types import SegmentLimits
from tests.support.exceptions import python
from tests.support.facades.format_doors import ROUTES, Doors

LOGGED = "2025-11-04T08:00:00Z ERROR request failed"

each_language = pytest.mark.parametrize("name", LANGUAGES)


def result_of(text, **fields):
    cause = root_cause(text, fields)
    return cause and (cause.kind, cause.code)


def seal(system):
    journal = system.tables.journal
    journal.maintenance.sealing = True
    journal.engine.sizes = SegmentLimits(indexed_rows=0)
    asyncio.run(journal.engine.sealer.seal_all())
    assert system.tables.folder.files


@each_language
def test_the_patterns_of_a_language_can_be_combined_with_others(name):
    language = LANGUAGES[name]
    for attribute, pattern in (language._asdict() | language.joining._asdict()).items():
        if isinstance(pattern, str):
            try:
                re.compile(any_of(["another", pattern]))
            except re.error as error:
                pytest.fail(f"`{attribute}` must be a pattern without global flags or backreferences: {error}")


@each_language
def test_a_language_reads_its_examples_wherever_a_logger_puts_them(name):
    language = LANGUAGES[name]
    assert language.examples, "add `examples` from the output of a real program"
    assert isinstance(language.marks, tuple), "`marks` must be a tuple of texts"

    for text, kind, code in language.examples:
        lines = [line.rstrip() for line in text.split("\n")]
        if language.read(lines).frames:
            assert any(mark in text for mark in language.marks), f"none of the `marks` is in:\n{text}"
        else:
            assert language.read_without_frames, (
                f"`read` finds no frames; mend it, or add `read_without_frames`:\n{text}"
            )
        shape = re.sub("[a-f]*[0-9][0-9a-f]*", "0", text.lower())
        assert re2.search(CLUE, text.lower()), f"a single line needs a `clue` that is found in:\n{text.lower()}"
        assert re2.search(CLUE, shape), f"scans mask numbers, so the `clue` must also be found in:\n{shape}"

        assert (kind, code) == result_of(text), (
            f"correct the example's `kind` and `code`, or else `library_paths`, `stable_frame` or `names`; "
            f"`read` gives {language.read(lines)}"
        )
        assert (kind, code) == result_of(f"{LOGGED}\n{text}"), "`read` must skip a logger's line above the trace"
        assert (kind, code) == result_of("failed", attr={"error": text})
        assert (kind, code) == result_of(json.dumps({"msg": "failed", "stack": text}))


@each_language
def test_no_language_claims_the_examples_of_another(name):
    language = LANGUAGES[name]
    others = [(other, example.text) for other in LANGUAGES if other != name for example in LANGUAGES[other].examples]

    for other, text in others:
        if any(mark in text for mark in language.marks):
            assert not language.read(text.split("\n")).frames, f"`read` of {name} finds frames of {other} in:\n{text}"


@each_language
@pytest.mark.parametrize("routes", [["upload"], pytest.param(ROUTES, marks=pytest.mark.slow)], ids=["upload", "all"])
def test_each_example_is_one_record(system, name, routes):
    doors = Doors(system)
    for text, _, _ in LANGUAGES[name].examples:
        for route in routes:
            sent = re.sub("\n+", "\n", text) if route == "journal" else text  # which has no empty lines
            after = LOGGED if shows_time(text) else "starting again"  # any text would continue a dated line
            records = doors.store(route, ["starting up", sent, after])

            starts = [record["msg"].partition("\n")[0] for record in records]
            advice = f"by {route}, records begin at {starts}"
            assert len(records) <= 3, f"{advice}; `joining` lacks the first line, a `frame`, a `cause` or a `remark`"
            assert len(records) == 3, f"{advice}; `joining` takes a line that is no part of the trace"
            results = [result_of(record["msg"], **record["fields"]) for record in records]
            assert result_of(text) in results, f"{advice}; `read` must allow a prefix in the first line"


def test_a_scan_gives_each_example_its_kind_also_among_traces_of_the_same_shape(system, store, get):
    kinds = {example.text: example.kind for language in LANGUAGES.values() for example in language.examples}
    kinds |= {python("OSError", step): f"OSError at cart.py:{step}" for step in ("step1", "step2")}
    store([{field: text, "case": kind} for text, kind in kinds.items() for field in ("_msg", "attr.error")])

    def scanned():
        return {(case, kind) for case, kind, _ in get("table", q="| stats count() by case, @error(kind)")["rows"]}

    expected = {(kind, kind) for kind in kinds.values()}
    assert expected == scanned()
    assert 2 == len(get("table", q="step1 OR step2 | stats count() by @record(kind)")["rows"])
    seal(system)
    assert expected == scanned()


@pytest.mark.parametrize(
    "text",
    [
        "trouble\n   0: shop.total\n        at ./src/cart.unknown:42:17",
        "Halted: no\n    at /src/cart.unknown:3:4",
        "cart.unknown:3:5: runtime error: the stack is empty",
    ],
)
def test_a_trace_of_an_unknown_language_has_no_type(text):
    assert root_cause(text, {}) is None
