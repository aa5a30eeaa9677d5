"""What nodes read of a pushed line, and which records they skip."""

import pytest

from common.query.conditions import condition_tree
from common.query.conditions.condition_tree import EVERYTHING, Builtin, Contains, OneOf
from common.query.labels.loki_labels import Label
from common.query.loki import prefilters
from common.query.loki.logql_syntax_tree import LineFilter
from common.query.loki.pushed_line_expressions import YES, Asked, PushReading
from common.query.loki.restoring_pushed_lines import PushedEntry
from facade.loki.logql.parser import parse_log

ENTRY = PushedEntry("took=2ms size=1KiB n=many empty=", {"job": "web", "app": "shop"}, {"trace": "t"})


def stages_of(text):
    return parse_log(f"{{}} {text}").stages


def is_candidate(condition, stored, *, in_clock=False):
    """Whether a record with one stored value meets a condition."""
    return condition_tree.holds(
        condition, lambda term: term.accepts(stored) if term.subject is Builtin.ANY_VALUE else in_clock
    )


def condition_for(reading, *values):
    label = Label("any", reading=reading.encoded())
    return prefilters.for_term(OneOf(label.subject, values) if values else Contains(label.subject, ""), label)


@pytest.mark.parametrize(
    ("stages", "label", "is_changed"),
    [
        ('|= "x" | json', "a", True),
        ('| json a="x"', "a_extracted", True),
        ('| json a="x"', "__error__", True),
        ('| json a="x"', "x", False),
        ('| pattern "<a> <b>"', "b_extracted", True),
        ('| pattern "<a> <b>"', "c", False),
        ("| label_format a=b, c=d", "c", True),
        ("| label_format a=b, c=d", "b", True),
        ("| label_format a=b, c=d", "e", False),
        ('| drop a, b="x"', "b", True),
        ("| drop a", "b", False),
        ('| keep a, b="x"', "b", True),
        ("| keep a", "a", False),
        ("| keep a", "__error__", False),
        ('| a="x" or b>1', "__error_details__", True),
        ("| b>1", "b", False),
        ('| a="x"', "__error__", False),
    ],
)
def test_the_reading_of_a_label_has_stages_only_if_they_may_change_it(stages, label, is_changed):
    assert bool(PushReading.after(stages_of(stages), Asked.LABEL, label).stages) == is_changed


def test_the_reading_of_a_line_has_stages_only_if_one_changes_it_and_never_line_filters():
    assert PushReading.after(stages_of("| json"), Asked.LINE).stages == ()
    assert PushReading.after(stages_of('|= "a" | json | decolorize'), Asked.LINE).stages == stages_of(
        "| json | decolorize"
    )


@pytest.mark.parametrize(
    ("asked", "label", "stages", "result"),
    [
        (Asked.NOTHING, "", "", None),
        (Asked.IN_CLOCK, "12", "", YES),
        (Asked.PASSES, "", '|= "took" |= "size"', YES),
        (Asked.PASSES, "", '|= "took" |= "other"', None),
        (Asked.LINE, "", '| line_format "{{.app}}"', "shop"),
        (Asked.LABEL, "trace", "", "t"),
        (Asked.DURATION, "took", "| logfmt", "2000000ns"),
        (Asked.SIZE, "size", "| logfmt", "1024"),
        (Asked.NUMBER, "none", "| logfmt", None),
        (Asked.ALL_LABELS, "", "| logfmt n, empty | n>1 | keep n, empty", '{"empty":"","n":"many"}'),
        (Asked.LABELS_WITH_VALUE, "", "| logfmt n, empty | n>1 | keep n, empty", '{"n":"many"}'),
        (Asked.STREAM_LABEL, "app", "| drop app", "shop"),
        (Asked.STREAM_LABEL, "trace", "", None),
        (Asked.STREAM, "", "| logfmt", '{"app":"shop","job":"web"}'),
        (Asked.STREAM_NAMES, "", "| logfmt", '["app","job"]'),
    ],
)
def test_a_reading_gives_what_it_asks_for(asked, label, stages, result):
    assert PushReading(asked, label, stages_of(stages)).of_entry(ENTRY) == result


def test_a_line_that_outgrows_its_templates_passes_so_that_the_facade_can_report_it():
    stages = stages_of('|= "other"' + ' | line_format "{{__line__}}{{__line__}}{{__line__}}"' * 8)

    assert PushReading(Asked.PASSES, stages=stages).of_entry(ENTRY) == YES


@pytest.mark.parametrize(
    ("stages", "kept", "skipped"),
    [
        ('|= "disk" |= "full"', "disk full", "disk"),
        ('|= "disk" or "full"', "full", "other"),
        ('|= "disk" != "full"', "disk", "full"),
        ('|= "disk" | decolorize |= "full"', "disk", "full"),
        ('|= "disk" | label_format a="x{{.b}}" | a="xfull"', "disk", "full"),
        ('|~ "disk.*full"', "disk is full", "disk"),
        ('|~ "disk|full"', "full", "other"),
        ('|= "a.b"', "a.b", "axb"),
        ('|= "cafe"', "caf\u00e9", "ca"),
        ('|= "cafe\u0301"', "caf\u00e9", "ca"),
        ('|= "cafe "', "cafe", "caf"),
        ('|= "code7"', "code7", "code8"),
        ('|= "nfull "', "\nfull", "ull"),
        (r"|= `x\tfull `", "x\tfull", "ull"),
        ('|= " next "', "next", "ext"),
        ('|= "customer 4711 "', "for customer 4711 in", "4711 customer"),
        ('|= "aa,bbb,cccc,ddddd "', "bbb cccc ddddd", "aa bbb cccc"),
        ('|= "a bb "', "bb", "a"),
        ('| json | user="ada-b7"', "ada b7", "ada"),
        ('| json | user="ada"', r"\u0061da", "bob"),
        ('|= "disk" | json | user!="ada"', "disk", "ada"),
        ('|= "disk" | json | __error__="JSONParserErr"', "disk", "other"),
    ],
)
def test_only_records_that_lack_a_required_word_are_skipped(stages, kept, skipped):
    condition = condition_for(PushReading(Asked.PASSES, stages=stages_of(stages)))

    assert is_candidate(condition, kept)
    assert not is_candidate(condition, skipped)


@pytest.mark.parametrize(
    ("label", "stages", "values", "is_kept"),
    [
        ("app", "", ["shop", "web"], False),
        ("app", "", ["shop", "other"], True),
        ("app", "| label_format app=b", ["shop"], True),
        ("app", "", ["shop\u00e9"], True),
        ("detected_level", "", ["error"], True),
        ("detected_level_extracted", "", ["error"], True),
        ("service_name", "", ["unknown_service"], True),
        ("service_name", "", ["shop"], False),
    ],
)
def test_the_value_of_a_label_is_required_only_if_it_is_stored_as_it_is(label, stages, values, is_kept):
    condition = condition_for(PushReading(Asked.LABEL, label, stages_of(stages)), *values)

    assert is_candidate(condition, "other") == is_kept


@pytest.mark.parametrize(("text", "is_kept"), [("2025-11", True), ("disk", False)])
def test_only_a_part_of_a_time_may_be_in_a_clock_instead(text, is_kept):
    assert is_candidate(prefilters.for_line_filter(LineFilter("|=", (text,))), "other", in_clock=True) == is_kept


def test_too_many_words_skip_nothing():
    words = tuple(f"word{number}" for number in range(prefilters.MOST_WORDS + 1))

    assert prefilters.for_line_filter(LineFilter("|=", words[1:])) != EVERYTHING
    assert prefilters.for_line_filter(LineFilter("|=", words)) == EVERYTHING
