"""The search of a log query and its pipeline together give the lines that LogQL defines."""

import json
import random
import re
from itertools import compress

import pytest

from common.errors import CostlyQueryError, RequestError
from common.protocol.log_message import Message
from common.query.pipelines.pipeline_plans import SEARCH_STAGES
from common.query.protocol.search import Matcher
from facade.loki.logql.parser import parse_log
from facade.loki.logql.pipeline import LogPipeline
from nodes.query.evaluation.apply_search_to_batch import matching
from nodes.storage.arrow_batch_exports import MessageBatch
from tests.support.selection.cases import quick_only

GET, SHORT, LOGFMT, RED = "GET /a took 20ms", "get /b", r'at=db msg="disk \"a\" full"', "\x1b[31mbad\x1b[0m day"
FIELDS = {
    GET: {"app": "Web", "http.status": 200, "took": "1.5s", "path": "stored"},
    SHORT: {"app": "web", "http.status": "none", "size": "2KiB", "user": ""},
    LOGFMT: {"app": "a.b", "at": "db"},
    RED: {"user": "ann\nbob", "log": "own"},
}


def lines(query, stored=FIELDS):
    pipeline = LogPipeline(parse_log(query))
    search = pipeline.translation.search
    messages = [Message("", text, fields=json.dumps(fields)) for text, fields in stored.items()]
    mask = matching(MessageBatch(messages), search).to_pylist()
    assert mask == list(map(Matcher(search).matches, messages)), query
    applied = [pipeline.apply(message) for message in compress(messages, mask)]
    return [line for line in applied if line]


@pytest.mark.parametrize(
    ("query", "texts"),
    [
        ('{app="web"}', [SHORT]),
        ('{app!="web", user=""}', [GET, LOGFMT]),
        (r"{app=~`(Web|a\.b|)`}", [GET, LOGFMT, RED]),
        ('{app=~"(Web)|(x)"}', [GET]),
        ('{app=~"w.|x*"}', [RED]),
        ('{user=~"ann.*"}', [RED]),
        ('{app!~".*"}', []),
        ('{} |= "GET" or "ann" |= "" != ""', [GET, RED]),
        ('{} !~ "(?i)get" or "day$"', [LOGFMT]),
        ('{app="web"} != "web" |= "none"', [SHORT]),
        ('{app="web"} | decolorize |~ "w.b"', []),
        ("{} | http_status != 500", [GET]),
        ("{} | took == 1500ms or size > 2kB", [GET, SHORT]),
        ('{} | json code="http.status" | code=200 | __error__=""', [GET]),
        ('{} | msg=~".+" or __error__!=""', []),
        ('{} | json | line_format "{{.log}}" != "Web"', [GET, SHORT, LOGFMT, "own"]),
        ('{} | logfmt | msg=`disk "a" full`', [LOGFMT]),
        ('{} | pattern "<first> <_>" | first="at=db"', [LOGFMT]),
        ('{} |= "/" | pattern "<_> <path> took <ms>ms" | line_format "{{.path}}:{{.ms}}"', ["/a:20", "/b:"]),
        ('{} | pattern "took <ms>ms" | ms!=""', []),
        ('{path="stored"} | regexp "GET (?P<path>..)" | path="/a"', [GET]),
        ('{} | decolorize |= "bad day" |= "ann"', ["bad day"]),
        ('{} | line_format "{{.app}}: {{__line__}}" |= "b: g"', ["web: get /b"]),
        ('{} | label_format name=app | name="web" | app=""', [SHORT]),
        ('{} | label_format app=at | app=~"db|web"', [SHORT, LOGFMT]),
        ('{} | label_format app=ip | label_format app=at | app="web"', [SHORT]),
        ('{} | drop app="web" | app=""', [SHORT, RED]),
        ('{} | keep app, path | keep path, at | at="" | app="" | path!=""', [GET]),
        ('{} | label_format code="{{.http_status}}0" | code > 200', [GET]),
        ('{} | label_format old=path | regexp "GET (?P<path>..)" | old="stored"', [GET]),
        ('{} | line_format "{{.path}}" | regexp "(?P<path>s.)" |= "stored"', ["stored"]),
        ('{} | label_format app=path | label_format at=app | at="Web" or at="web"', [SHORT]),
        ('{} | label_format app="" | app=""', [GET, SHORT, LOGFMT, RED]),
        ("{} | http_status == 200 | took >= 1.5s | took <= 1.5s", [GET]),
        ("{} | http_status == 199 or http_status == 201 or http_status != 200", []),
        ("{} | http_status != 199", [GET]),
        ('{} | line_format "{{.app}}!" |= "stored"', []),
        ('{} | json | drop msg | line_format "<{{.msg}}>" |= "<>" |= ">"', ["<>"] * 4),
        ('{} != "GET" or ""', []),
        ('{} |~ "(?i)" |~ ".*" | app="web"', [SHORT]),
        ('{} | drop user | label_format user=app | user="web"', [SHORT]),
        ('{} | label_format app=detected_level | app="unknown"', [GET, SHORT, LOGFMT, RED]),
        ('{} | label_format detected_level=app | detected_level="unknown"', [RED]),
        ('{} | json | label_format app=msg | app="get /b"', [SHORT]),
        ('{} | line_format "{{__line__}}" | json |= "stored"', [GET]),
        ('{} | line_format "{{.app}}!" | took > 1s |= "!"', ["Web!"]),
        ('{} | event="get /b"', []),
        ('{} | json | label_format msg=app | event="web"', []),
        ('{} | json | event=""', [GET, SHORT, LOGFMT, RED]),
        ('{} | logfmt | took=~".+"', [GET]),
        ('{} | line_format "<{{.app}}>" | pattern "<<name>>" | name="web"', ["<web>"]),
        ('{} | label_format x="{{.app}}!" | x="web!" or path="stored"', [GET, SHORT]),
        ('{} | keep app="web" | app!=""', [SHORT]),
        ('{} | label_format x=app | keep path | x!=""', []),
        ('{} | drop app="web" | app="Web"', [GET]),
        ('{} | regexp "GET (?P<path>..)" | label_format path=at | path="/a"', [GET]),
        ('{} | json | label_format msg=at | msg="get /b"', [SHORT]),
        ('{} | regexp "(?P<a>G)" | regexp "GET (?P<path>..)" | json p="path" | p="stored"', [GET]),
        ('{} | drop __error__ | json | at="db"', [LOGFMT]),
    ],
)
def test_lines(query, texts):
    assert texts == [line.text for line in lines(query)]


@pytest.mark.parametrize(
    ("label", "text", "value"),
    [
        ("msg", '{"level":"error","msg":"declined"}', "declined"),
        ("log", '{"level":"error","msg":"declined"}', '{"level":"error","msg":"declined"}'),
        ("message", LOGFMT, LOGFMT),
    ],
)
def test_json_finds_the_property_that_became_the_text_or_stayed_in_it(label, text, value):
    [line] = lines(f"{{}} | json | {label}=`{value}`", {text: {}})
    assert value == line.value(label)


@pytest.mark.parametrize(
    ("stages", "texts"),
    [
        ('event!=""', ["paid"]),
        ('event="login" or event="paid"', ["login"]),
        ('event!="login"', ["paid", "other"]),
        ('label_format x="a" | x="b" or event="login"', ["login"]),
        ('drop event | event="login"', []),
    ],
)
def test_a_missing_event_is_the_text_only_when_compared_with_a_value(stages, texts):
    stored = {"login": {}, "paid": {"event": "order"}, "other": {}}
    assert texts == [line.text for line in lines(f"{{}} | json | {stages}", stored)]


@pytest.mark.parametrize(
    ("stages", "construct"),
    [
        ('json h="http"', "to an object"),
        ("drop took | json", "after `drop`"),
        ("drop __error__, took | json", "after `drop`"),
        ('json | regexp "(?P<msg>/.)" | line_format "{{.msg}}" | json', "after `line_format`"),
        ("keep app | logfmt", "after `keep`"),
        ('json | line_format "{{.body}}" | json', "after `line_format`"),
    ],
)
def test_what_ingestion_has_not_kept_is_refused(stages, construct):
    with pytest.raises(RequestError, match=construct):
        lines(f"{{}} | {stages}")


def test_labels_after_the_stages():
    [line] = lines('{app="Web"} | pattern "<verb> <x>" | label_format t=took | keep app, verb, t, took, path="other"')
    assert {"app": "Web", "verb": "GET", "t": "1.5s"} == line.labels
    assert {"verb", "t"} == line.parsed


def test_nodes_filter_renamed_and_extracted_values():
    query = '{} | json | line_format "{{.log}}" |= "a" | pattern "<b> <_>" | label_format c=b | c>1 | decolorize |= ""'
    assert LogPipeline(parse_log(query)).translation.is_exact


def test_a_variable_may_have_thousands_of_values():
    values = "|".join(f"app-{number}" for number in range(4_000))
    assert [SHORT] == [line.text for line in lines(f'{{app=~"({values}|web)"}}')]


def test_templates_cannot_exhaust_the_memory():
    with pytest.raises(RequestError, match="shorter templates"):
        lines("{}" + ' | line_format "{{__line__}}{{__line__}}"' * 50)


@pytest.mark.parametrize("queries", quick_only([15], [15, 80]))
def test_a_filter_sees_the_value_that_is_shown_after_any_stages(queries):
    chance, labels = random.Random(1), ["app", "path", "msg", "x"]
    forms = [
        *("json", "logfmt", 'json A="B"', 'regexp "(?P<A>/.)"', 'pattern "<A> <B>"', "decolorize"),
        *("label_format A=B", 'label_format A="{{.B}}"', 'label_format A="{{__line__}}"', 'line_format "{{.A}}"'),
        *("drop A", 'drop A="web"', "keep A, B", 'keep A, B=~"/.*"'),
    ]
    for _ in range(queries):
        query = "{}"
        for form in chance.choices(forms, k=4):
            if not (form.startswith(("json", "logfmt")) and re.search("drop|keep|line_format", query)):
                first, second = chance.sample(labels, 2)
                query += " | " + form.replace("A", first).replace("B", second)
        shown, label = lines(query), chance.choice(labels)
        value = chance.choice(shown).value(label)
        expected = [(line.text, line.labels) for line in shown if line.value(label) == value]
        assert expected == [(line.text, line.labels) for line in lines(f"{query} | {label}=`{value}`")], query


def test_a_stored_field_cannot_pass_for_an_error_of_the_pipeline():
    [line] = lines("{}", {"text": {"__error__": "own", "app": "web"}})

    assert line.get("__error__") is None


def test_a_json_path_gives_a_label_the_value_of_a_field_even_if_that_has_members_too():
    [line] = lines('{} | json to="http"', {"text": {"http": "own", "http.status": 200}})

    assert line.get("to") == "own"


def test_an_empty_template_removes_a_label():
    [line] = lines('{app="web"} | label_format app=""')

    assert line.get("app") is None


def test_a_line_that_takes_too_long_is_refused(monkeypatch):
    monkeypatch.setattr("facade.loki.logql.pipeline.LINE_S", -1)

    with pytest.raises(CostlyQueryError, match="for one line"):
        lines("{} | json")


def test_filters_that_are_too_long_for_the_nodes_are_refused(monkeypatch):
    monkeypatch.setattr("facade.loki.logql.translate_to_search.TREE_CHARACTERS", 10)

    with pytest.raises(RequestError, match="too long in total"):
        lines('{app="web"}')


def test_more_parsers_than_the_nodes_run_are_left_to_the_facade():
    parsers = "".join(f' | regexp "(?P<a{number}>/.)"' for number in range(SEARCH_STAGES + 1))

    assert [line.text for line in lines(f'{{}} {parsers} | a{SEARCH_STAGES}="/b"')] == [SHORT]


@pytest.mark.parametrize(
    ("stages", "is_exact"),
    [
        ('label_format x=app | regexp "(?P<a>.)" | x="web" |= "get"', True),
        ('drop x | label_format x=app | x="web"', True),
        ('drop x | label_format app=x | app="web"', True),
        ('drop x | drop x="a" | x=""', True),
        ('json | label_format detected_level=msg | detected_level="web"', True),
        ('json | label_format msg=detected_level | msg="web"', True),
        ('decolorize |= "web"', False),
        ('json | label_format x="<{{.app}}>" | x="web"', False),
    ],
)
def test_the_facade_filters_only_values_that_the_nodes_do_not_have(stages, is_exact):
    assert LogPipeline(parse_log(f"{{}} | {stages}")).translation.is_exact == is_exact


@pytest.mark.parametrize(
    ("stages", "created"),
    [('json a="x" | pattern "<b> <c>" | label_format d=c', ["a", "b", "d"]), ("keep a, b | drop b", ["a"])],
)
def test_the_created_labels_are_those_that_stages_name_and_leave(stages, created):
    assert LogPipeline(parse_log(f"{{}} | {stages}")).translation.created == created


def test_the_nodes_compute_neither_a_formatted_line_nor_a_label_that_a_stored_record_must_refuse():
    assert LogPipeline(parse_log("{} | decolorize")).translation.line_subject() is None
    assert LogPipeline(parse_log("{} | drop a | json")).translation.subject("app") is None
