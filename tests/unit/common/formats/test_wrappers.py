"""Tests of common.formats.unwrap_inner_message, and of how the command line shows what they find."""

import json

import pytest

from common.formats.unwrap_inner_message import Layer, Syntax, layers, unwrapped
from scripts.shared import output

TIME = "2025-11-24T08:00:00.000Z"


@pytest.mark.parametrize("line", ["plain", '{"n":1}', '{"msg":" "}', '{"msg":"a"', "{a}", "a=1 b=2", f"{TIME} started"])
def test_a_line_without_a_message_inside_is_its_own(line):
    """Nothing of it is hidden."""
    assert (line, {}) == unwrapped(line)


def test_half_of_a_surrogate_pair_is_replaced():
    """No response could encode it."""
    assert "a\ufffd" == unwrapped('{"msg":"a\\ud800"}')[0]


@pytest.mark.parametrize("fields", [{}, {"order": 7}])
def test_a_terminal_shows_the_inner_message_and_hides_no_member(capsys, monkeypatch, fields):
    """A line that was stored verbatim has no fields of its own."""
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    monkeypatch.setenv("NO_COLOR", "1")
    line = f'{TIME} stdout F {{"time":"{TIME}","msg":"card declined","order":7}}'
    output.messages([{"time": TIME, "msg": line, "fields": fields, "matches": {"msg": [[75, 79]]}}], "table")

    assert f"{TIME}  card declined  order=7\n" == capsys.readouterr().out


@pytest.mark.parametrize("line", ['{"msg":"refund","date":"2025-02-14","amount":5}', f'ts={TIME} msg="db down"'])
def test_a_pipe_gets_the_stored_text(capsys, line):
    """Only stored fields follow it."""
    output.messages([{"time": TIME, "msg": line, "fields": {"host": "a"}}], "table")

    assert f"{TIME}  {line}  host=a\n" == capsys.readouterr().out


def test_the_members_of_all_wrappers_are_kept():
    inner = json.dumps({"msg": "done", "level": "error"})
    text, members = unwrapped(json.dumps({"log": inner + "\r\n", "stream": "stdout"}))
    assert "done" == text
    assert {"level": "error", "stream": "stdout"} == members


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ('{"text":"other","msg":"usual"}', "usual"),
        ('{"body":"a=1 msg=forged"}', "a=1 msg=forged"),
        ('{"log":"a=1 msg=inner"}', "inner"),
        ('{"MESSAGE":[104,105]}', "hi"),
        ('{"fields":{"message":"nested"}}', "nested"),
        ('{"msg":"outer","fields":{"msg":"nested"}}', "outer"),
        ('a=1 msg="failed"\n  at frame', "failed\n  at frame"),
    ],
)
def test_the_message_is_found_by_the_usual_names_but_not_in_what_a_visitor_sent(line, text):
    assert text == unwrapped(line)[0]


def test_an_outer_member_precedes_an_inner_one_and_that_of_its_prefix():
    inner = json.dumps({"msg": "done", "level": "error"})
    line = "Nov 24 08:00:00 box shop[7]: " + json.dumps({"log": inner, "level": "info", "host": "db"})

    assert {"level": "info", "host": "db", "program": "shop"} == unwrapped(line)[1]


def test_the_prefix_of_a_runtime_is_a_layer_only_before_a_text():
    outer, inner = layers(f"{TIME} stderr F done", json.loads)
    (blank,) = layers(f"{TIME} stderr F  ", json.loads)

    assert Layer(Syntax.CRI, {"time": TIME, "stream": "stderr"}, "done", {}, "done") == outer
    assert Layer(Syntax.PLAIN, {}, "done", {}, "") == inner
    assert Syntax.PLAIN is blank.syntax


@pytest.mark.parametrize(("line", "syntax"), [('{"n":1}', Syntax.JSON), ("a=1 msg=b", Syntax.LOGFMT)])
def test_json_without_a_text_and_logfmt_are_the_last_layer(line, syntax):
    assert [syntax] == [layer.syntax for layer in layers(line, json.loads)]


def test_colours_are_skipped_only_on_request_and_stay_in_the_message_of_json():
    coloured = "\x1b[1mdone\x1b[0m"
    decode = json.JSONDecoder(strict=False).decode

    wrapper, core = layers(f'{{"msg":"{coloured}"}}', decode, skips_colours=True)

    assert coloured == wrapper.message
    assert "done" == core.source
    assert coloured == layers(coloured, decode)[0].source


def test_a_blank_text_of_logfmt_gives_way_to_another():
    assert ("done", {"msg": " "}) == unwrapped('msg=" " message=done')


@pytest.mark.parametrize("codes", [[300], ["a"]])
def test_a_message_of_the_journal_that_is_no_list_of_bytes_stays_a_member(codes):
    assert {"MESSAGE": codes} == unwrapped(json.dumps({"log": "done", "MESSAGE": codes}))[1]
