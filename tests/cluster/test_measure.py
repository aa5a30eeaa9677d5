"""`make measure` at a tiny scale. The part `cluster` and the restarts are left out, because they cost too much."""

import shutil

from click.testing import CliRunner

from tests.bench.__main__ import PAGE, PARTS, main
from tests.bench.measure import host
from tests.bench.measure.host import MeasuredHost, check
from tests.bench.measure.tables import NOT_MEASURED
from tests.support.forking import templates
from tests.support.manual import section


def test_the_page_gets_the_tables_of_the_parts_with_right_answers(tmp_path, monkeypatch):
    monkeypatch.setitem(PARTS, "cluster", lambda _run: check("stored posts", 2, 1))
    monkeypatch.setattr(MeasuredHost, "restart", lambda *_: None)
    monkeypatch.setattr(host, "THREEFOLD", (*templates.python_m(), "scripts.cli"))  # The figures do not matter here.
    page = shutil.copy(PAGE, tmp_path / "page.md")

    result = CliRunner().invoke(main, ["--scale", "0.0009", "--page", str(page), "--folder", str(tmp_path)])

    assert 1 == result.exit_code
    assert result.output.endswith("failed: cluster\n"), result.output
    text = page.read_text()
    assert "about 900 lines" in section(text, "## Search")
    assert 2 == section(text, "## Three hosts").count(NOT_MEASURED) == text.count(NOT_MEASURED)
