"""Tests of facade.ingest.parsing.csv_and_tsv: the limits on what a row holds in memory."""

from common.formats.timestamps import Timestamps
from facade.ingest.parsing import csv_and_tsv
from facade.ingest.parsing.csv_and_tsv import Table

TIME, TIME_NS = "2024-01-01T08:00:00Z", 1_704_096_000 * 10**9


def rows(*lines, named=("", "")):
    index, table = Table.find(lines, Timestamps(), named)
    return [*(row for line in lines[index + 1 :] for row in table.add(line)), *table.end()]


def test_the_limit_on_an_open_quote_applies_to_each_row(monkeypatch):
    monkeypatch.setattr(csv_and_tsv, "ROW_CHARACTERS", 40)

    assert ["a\nb"] * 3 == [row["message"] for row in rows("time,message", *[f'{TIME},"a', 'b"'] * 3)]


def messages(*lines):
    return [row["message"] for row in rows(*lines)]


def test_a_quote_that_is_open_beyond_the_limit_joins_no_rows_and_spoils_no_later_one(monkeypatch):
    monkeypatch.setattr(csv_and_tsv, "ROW_CHARACTERS", 30)

    assert ['"a', "long line", 'b"', "c\nd"] == messages(
        "time,message", f'{TIME},"a', "long line", 'b"', f'{TIME},"c', 'd"'
    )


def test_the_last_cell_of_a_row_with_too_many_has_the_rest(monkeypatch):
    monkeypatch.setattr(csv_and_tsv, "COLUMNS", 3)

    assert ['a,b,"c",d'] == messages("time,message", f'{TIME},"a",b,"c",d')


def test_a_line_that_is_open_at_the_limit_is_a_row_and_leaves_the_next_its_whole_limit(monkeypatch):
    monkeypatch.setattr(csv_and_tsv, "ROW_CHARACTERS", 30)

    assert ['"a long text', "c\nd"] == messages("time,message", f'{TIME},"a long text', f'{TIME},"c', 'd"')
