"""Tests of the rule that guards CSV against formulas, on the command line and in the page."""

import csv
import io
import itertools
import re

import pytest

from common.query.grouping.group_by_dimensions import PATTERN
from common.query.pipelines.column_types import TIME
from common.query.records.service_and_host import DERIVED
from scripts.shared.safe_csv import guarded, write_csv
from tests.support.javascript import results_in_page

EXAMPLES = {
    "=1+1": "'=1+1",
    " @SUM(1)": "' @SUM(1)",
    "\tx": "'\tx",
    "Mozilla;=2+2;": "Mozilla;'=2+2;",
    'a,"+1': "a,\"'+1",
    "a\n\u200b\uff1d1": "a\n\u200b'\uff1d1",
    "-1+1": "'-1+1",
    "-1.5": "-1.5",
    "+1E5": "+1E5",
    "a-b; c=d, e@f": "a-b; c=d, e@f",
    "(compatible; Bot/2.1; +http://bot.example) (KHTML)": "(compatible; Bot/2.1; +http://bot.example) (KHTML)",
    "moved 3, -5; +2, @ann\n - done": "moved 3, -5; +2, @ann\n - done",
    "a; -2+cmd|b!A0; =1; @SUM(1)": "a; '-2+cmd|b!A0; '=1; '@SUM(1)",
    "+http://bot.example": "'+http://bot.example",
    "": "",
}
OWN_COLUMNS = [TIME, PATTERN, *DERIVED, "@shape(path)", "@shape(http.größe-1)"]
OTHER_COLUMNS = ["@SUM(1)", "@time+1", "@time\n", "@shape(a)+SUM(1)", "@shape(a|b!A0)", "=@host"]
SIGNS = "=+-@\uff1d\ufe6b"
CHARACTERS = f"{SIGNS}a1.'\",; \t\r\n\0\x1c\x85\xa0\u2028\u200b\ufeff\U000e0001"
TEXTS = ["".join(characters) for characters in itertools.product(CHARACTERS, repeat=3)]


@pytest.mark.parametrize(("text", "expected"), EXAMPLES.items())
def test_only_what_could_run_is_guarded(text, expected):
    assert expected == guarded(text)


@pytest.mark.slow
def test_no_cell_is_a_formula_wherever_a_spreadsheet_splits_the_lines():
    texts = [f"{text}SUM(1)" for text in TEXTS]
    write_csv(stream := io.StringIO(), ["=name", "a;@name"], [[text, text] for text in texts])

    cells = {cell for line in stream.getvalue().splitlines() for cell in re.split("[,;\t]", line)}
    for separator in ",;\t":
        cells.update(*csv.reader(io.StringIO(stream.getvalue(), newline=""), delimiter=separator))
    assert [] == [cell for cell in cells if re.match(rf'[\s"\ufeff]*[{re.escape(SIGNS)}]', cell)]


def test_numbers_stay_numbers_and_no_value_is_an_empty_cell():
    write_csv(stream := io.StringIO(), ["a", "b", "c"], [[-5, -1e-07, None]])

    assert "a,b,c\r\n-5,-1e-07,\r\n" == stream.getvalue()


def test_our_own_names_stay_as_they_are_in_the_header_and_nowhere_else():
    write_csv(stream := io.StringIO(), OWN_COLUMNS + OTHER_COLUMNS, [["@time"]])

    header, row = csv.reader(io.StringIO(stream.getvalue(), newline=""))
    assert [*OWN_COLUMNS, *(f"'{name}" for name in OTHER_COLUMNS)] == header
    assert ["'@time"] == row


@pytest.mark.slow
@pytest.mark.needs("node")
def test_the_page_has_the_same_rule():
    texts = [*EXAMPLES, *TEXTS, *(f"a{text}{end}" for text in TEXTS for end in "=(")]

    assert [guarded(text) for text in texts] == results_in_page("log/csv-formula-guard.js", "guarded", texts)
    names = OWN_COLUMNS + OTHER_COLUMNS
    assert [name in OWN_COLUMNS for name in names] == results_in_page("log/csv-formula-guard.js", "isOwnColumn", names)
