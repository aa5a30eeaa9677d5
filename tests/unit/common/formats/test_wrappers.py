"""Tests of common.formats.wrappers, and of how the command line shows what they find."""

import pytest

from common.formats.wrappers import unwrapped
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
