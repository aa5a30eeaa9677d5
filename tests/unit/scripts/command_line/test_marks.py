"""What `threefold marks list` prints."""

import json

from scripts.command_line.commands.error_tracking.marks import marks
from tests.unit.scripts.fakes import run_scripted


def test_a_pipe_gets_one_row_for_a_mark_whose_names_have_tabs_and_line_breaks():
    names = {"service": "shop\tweb", "author": "user ada\nlovelace", "environment": "staging\r\n"}
    mark = {"id": "5f0c", "state": "ignored", "topic": "default", "time": None, "until": None, "next_release": False}

    printed = run_scripted(marks, ["list"], {"marks": [mark | names]}).stdout

    columns, cells = (line.split("\t") for line in printed.splitlines())
    row = dict(zip(columns, cells, strict=True))
    assert names == {name: json.loads(row[name]) for name in names}
    assert "default" == row["topic"]
    assert "" == row["until"]
