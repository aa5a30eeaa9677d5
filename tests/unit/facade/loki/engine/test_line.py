"""What each stage of LogQL does to one pushed line, as in Loki."""

from unittest.mock import Mock

import pytest

from common.query.loki import filters_to_conditions
from common.query.loki.run_pipeline_on_line import ERROR, ERROR_DETAILS, LabelledLine
from facade.loki.logql.parser import parse_log


def after(stages, text):
    """The labels that a line has besides those of its sender; None if a filter rejects it."""
    line = LabelledLine(text, {"app": "web"}, {"trace": "t"})
    if not all(map(line.apply, parse_log(f'{{app="web"}} {stages}').stages)):
        return None
    return dict(line.labels.items() - {("app", "web"), ("trace", "t"), (ERROR_DETAILS, line.get(ERROR_DETAILS))})


@pytest.mark.parametrize(
    ("stages", "text", "labels"),
    [
        ("| json", '{"a":{"b-c":1.50},"2xx":true,"list":[1],"none":null,}', {"a_b_c": "1.50", "_2xx": "true"}),
        ("| json", '{"a":1,"a":2}', {"a": "1"}),
        ("| json", '{"app":"x","trace":"y"}', {"app_extracted": "x", "trace_extracted": "y"}),
        ("| json", '{"a":1,"b":oops,"c":3}', {"a": "1", ERROR: "JSONParserErr"}),
        ("| json", '{"a":1,"b":{"c":2', {"a": "1", ERROR: "JSONParserErr"}),
        ("| json", r'{"a":"\q","b":"x\ufffdy"}', {"a": "", "b": "x y"}),
        ('| json x="a", y="c", z="d"', '{"a":1,"a":2,"b":oops,"c":{"k":3}}', {"x": "1", "y": '{"k":3}', "z": ""}),
        ('| json | json a="b"', '{"a":1,"b":2}', {"a": "2", "b": "2"}),
        ('| json | json a="none"', '{"a":1}', {"a": "1"}),
        ('| json app="a"', '{"a":1}', {"app_extracted": "1"}),
        ('| json x="a"', "text", {ERROR: "JSONParserErr"}),
        ("| logfmt", 'said a=1 a=2 b="x\\ty" empty= c="open d=4', {"a": "1", "b": "x\ty"}),
        ("| logfmt --keep-empty", "word empty=", {"word": "", "empty": ""}),
        ('| logfmt x="a", y', "a=1 b=2", {"x": "1", "y": ""}),
        ("| logfmt app", "app=x", {"app_extracted": "x"}),
        ("| logfmt | drop a | logfmt", "a=1", {}),
        ('| pattern "<a> <_> <b>;<c>"', "1 2 3 4", {"a": "1", "b": "3 4"}),
        ('| pattern "GET <a>"', "a GET /x", {}),
        ('| regexp "(?P<a>x)(?P<b>y)?"', "X x", {"a": "x", "b": ""}),
        ("| logfmt | label_format b=a", "a=1 b=2", {"b": "1"}),
        ("| logfmt | label_format b=none", "b=2", {"b": "2"}),
        ('| line_format "a={{.app}}{{.none}} {{__line__}}" | logfmt', "b=2", {"a": "web", "b": "2"}),
        ('| logfmt | drop a="1", b="1"', "a=1 b=2", {"b": "2"}),
        ('| logfmt | keep a="1", b="1"', "a=1 b=2 c=3", {"a": "1"}),
        ("| json | keep app", "text", {ERROR: "JSONParserErr"}),
        ("| logfmt | a > 5", "a=many", {"a": "many", ERROR: "LabelFilterErr"}),
        ("| json | a > 5", '{"a":"many"', {"a": "many", ERROR: "JSONParserErr"}),
        ("| logfmt | a > 1KiB", "a=1025", {"a": "1025"}),
        ("| logfmt | a > 1KiB", "a=1.024kB", None),
        ("| logfmt | a == 1.1s", "a=1100ms", {"a": "1100ms"}),
        ("| logfmt | a > -5", "a=-1", {"a": "-1"}),
        ("| logfmt", 'a="\\q" b\ufffd=1 c=2', {"c": "2"}),
        ('| json x="a"', '{"a":oops}', {"x": "", ERROR: "JSONParserErr"}),
        ('| json x="a", y="b"', '{"a":null,"b":["\\u0041",1]}', {"x": "", "y": '["A",1]'}),
        ('| json x="a"', "", {}),
        ("| logfmt | drop app | logfmt", "app=x", {"app_extracted": "x"}),
        ("| drop app | logfmt", "app=x", {"app_extracted": "x"}),
        ("| drop trace | logfmt", "trace=x", {"trace": "x"}),
        ('| none =~ ".*"', "text", {}),
        ('| trace != "t"', "text", None),
        ('| drop app!="db" | app=""', "text", {}),
        ("| none != 5", "text", None),
        ('| none = ""', "text", {}),
        ('| app =~ "we"', "text", None),
        ('| app =~ "W.*"', "text", None),
        ('| app =~ ""', "text", {}),
        ('| app !~ ""', "text", None),
        ('| none =~ "a|"', "text", {}),
        ('| none =~ "a*"', "text", {}),
        ('| none =~ ".+"', "text", None),
        ('| app = "db" or trace = "t"', "text", {}),
        ('| app = "db" and trace = "t"', "text", None),
        ('|= "a.c"', "abc", None),
        ('|= "x" or "b"', "abc", {}),
        ('!= "x" or "b"', "abc", None),
        ('|~ ".+"', "\n", {}),
        ('| decolorize |= "ab"', "a\x1b[31mb", {}),
    ],
)
def test_stages_give_a_line_the_labels_that_loki_gives_it(stages, text, labels):
    assert after(stages, text) == labels


def test_a_line_has_the_details_of_its_first_error():
    line = LabelledLine("text", {}, {"a": "many", "b": "few"})

    assert line.apply(*parse_log("{} | a > 1 and b > 1").stages)
    assert '"many"' in line.get(ERROR_DETAILS)


def test_a_strict_filter_rejects_a_value_that_it_cannot_convert_without_an_error():
    line = LabelledLine("text", {}, {"a": "many", "b": "1"})

    assert not line.apply(filters_to_conditions.strict(*parse_log('{} | b="2" or a > 1').stages))
    assert line.get(ERROR) is None


@pytest.mark.parametrize("stage", ['a="1" or b="2" or c="3"', 'drop a="1", b="2", c="3"'])
def test_the_time_is_checked_between_the_tests_of_one_stage(stage):
    line = LabelledLine("text", {}, {})
    line.check_time = Mock(side_effect=[None, None, TimeoutError])

    with pytest.raises(TimeoutError):
        line.apply(*parse_log(f"{{}} | {stage}").stages)
