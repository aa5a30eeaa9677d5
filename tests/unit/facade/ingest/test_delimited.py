"""Tests of facade.ingest.protocols.delimited: the columns and the rows of CSV and TSV."""

import pytest

from common.formats.timestamps import Timestamps
from facade.ingest.protocols import delimited
from facade.ingest.protocols.delimited import Table

TIME, TIME_NS = "2024-01-01T08:00:00Z", 1_704_096_000 * 10**9


def rows(*lines, named=("", "")):
    index, table = Table.find(lines, Timestamps(), named)
    return [*(row for line in lines[index + 1 :] for row in table.add(line)), *table.end()]


def test_the_most_usual_name_gives_the_text_unless_the_user_names_another():
    lines = "time,event,message", f"{TIME},login,ok"
    assert [{"message": "ok", "@timestamp": TIME_NS, "event": "login"}] == rows(*lines)
    assert "login" == rows(*lines, named=("event", ""))[0]["message"]


def test_the_user_may_name_the_column_of_the_time():
    (row,) = rows("time,seen,message", f"2023-01-01T08:00:00Z,{TIME},ok", named=("", "seen"))
    assert TIME_NS == row["@timestamp"]


def test_a_date_and_a_time_of_day_are_one_time():
    assert [{"message": "ok", "@timestamp": TIME_NS}] == rows("Date;Time;Message", "2024-01-01;08:00:00;ok")


def test_the_zone_of_the_header_precedes_that_of_a_column_and_an_offset_precedes_both():
    local, exact = rows("Time (CET),timezone,Message", "2024-01-01 09:00:00,Asia/Tokyo,a", f"{TIME},Asia/Tokyo,b")
    assert TIME_NS == local["@timestamp"]
    assert TIME_NS == exact["@timestamp"]


def test_a_time_in_the_future_stays_a_field():
    assert "2200-01-01T00:00:00Z" == rows("time,message", "2200-01-01T00:00:00Z,a")[0]["time"]


def test_only_plain_integers_become_numbers_and_empty_cells_no_fields():
    (row,) = rows("time,a,b,c,d,message", f"{TIME},-12,007,1234567890123456,,ok")
    assert {"message": "ok", "@timestamp": TIME_NS, "a": -12, "b": "007", "c": "1234567890123456"} == row


def test_columns_without_a_name_or_with_a_repeated_one_get_their_number():
    (row,) = rows("time,,user,user,message", f"{TIME},x,ada,bob,ok")
    assert {"column_2": "x", "user": "ada", "user_4": "bob"}.items() <= row.items()


def test_a_repeated_header_and_an_empty_row_are_skipped():
    assert 2 == len(rows("time,message", f"{TIME},a", ",", "time,message", f"{TIME},b"))


def test_a_status_is_the_level_only_if_it_names_one():
    levels = [
        row.get("level") for row in rows("time,status,message", f"{TIME},Error,a", f"{TIME},E,b", f"{TIME},200,c")
    ]
    assert ["Error", None, None] == levels


def test_a_quoted_cell_may_have_separators_quotes_and_lines():
    assert 'a, "b"\nc' == rows("time,message", f'{TIME},"a, ""b""', 'c"')[0]["message"]


def test_further_cells_belong_to_a_text_in_the_last_column_unless_a_number_was_split():
    assert "a,b" == rows("time,bytes,message", f"{TIME},1,a,b")[0]["message"]
    assert f"{TIME},1,200,ok" == rows("time,bytes,message", f"{TIME},1,200,ok")[0]["message"]


@pytest.mark.parametrize(
    "lines",
    [
        ("time,message", "soon,ok"),
        ("user,message", "ada,ok"),
        (f"{TIME} started", "time,message", f"{TIME},ok"),
        ('{"msg":"a"}', "time,message", f"{TIME},ok"),
        ("title", "time,message"),
    ],
)
def test_a_header_needs_a_confirming_row_and_no_log_line_above_it(lines):
    assert Table.find(lines, Timestamps(), ("", "")) is None


def test_a_row_without_its_time_keeps_its_cells_and_a_short_one_is_text():
    _, undated, frame = rows("time,user,message", f"{TIME},ada,a", ",bob,b", "at A.b(x, y)")

    assert {"message": "b", "user": "bob"} == undated
    assert "at A.b(x, y)" == frame["message"]


def test_a_cell_that_says_more_than_its_time_stays_a_field():
    assert f"{TIME} (retry)" == rows("time,message", f"{TIME} (retry),a")[0]["time"]


def test_a_date_beside_a_whole_time_is_an_ordinary_column():
    (row,) = rows("time,date,message", f"{TIME},2023-05-05,a")

    assert {"message": "a", "@timestamp": TIME_NS, "date": "2023-05-05"} == row


def test_a_column_may_name_the_zone_by_its_region():
    assert TIME_NS == rows("time,timezone,message", "2024-01-01 17:00:00,Asia/Tokyo,a")[0]["@timestamp"]


def test_a_named_column_that_is_missing_leaves_the_usual_ones():
    assert [{"message": "a", "@timestamp": TIME_NS}] == rows("time,message", f"{TIME},a", named=("note", "seen"))


def test_a_stray_quote_joins_no_rows_in_a_table_without_times():
    assert ['"a', "b", 'c"'] == [row["message"] for row in rows("level\tmessage", 'info\t"a', "info\tb", 'info\tc"')]


def test_a_quote_that_ends_in_the_middle_of_a_cell_joins_no_rows():
    assert 2 == len(rows("time,message", f'{TIME},"a', f'{TIME},5" disk'))


def test_a_row_with_escaped_quotes_and_further_cells_is_its_own_text():
    row = f'{TIME},"a \\"b\\", c",ok'

    assert row == rows("time,user,message", row)[0]["message"]


def test_the_limit_on_an_open_quote_applies_to_each_row(monkeypatch):
    monkeypatch.setattr(delimited, "ROW_CHARACTERS", 40)

    assert ["a\nb"] * 3 == [row["message"] for row in rows("time,message", *[f'{TIME},"a', 'b"'] * 3)]


def test_a_row_with_further_cells_after_a_text_in_the_middle_is_its_own_text():
    assert f"{TIME},a,b,ada" == rows("time,message,user", f"{TIME},a,b,ada")[0]["message"]


def messages(*lines):
    return [row["message"] for row in rows(*lines)]


@pytest.mark.parametrize(
    ("lines", "index"),
    [
        (("time,message,it's late", f"{TIME},a,b"), None),
        (("time,user,bytes", f"{TIME},ada"), None),
        (("time,user", ",", f"{TIME},ada"), 0),
        (("message,time", '"open'), 0),
        (("message,time", f"a,b,{TIME}"), 0),
        (("level,message",), None),
        (("level,message", "soon,a"), None),
        (("level,user", "info,ada"), None),
        (("status,message", "error,a"), 0),
        (("time", TIME), None),
        (("a title", "# time,message", f"{TIME},a"), 1),
        (("time,message" + ",a" * (delimited.COLUMNS - 1), f"{TIME},a"), None),
        (("time,message," + "a" * delimited.COLUMNS * 50, f"{TIME},a"), None),
    ],
    ids=lambda value: str(value)[:40],
)
def test_a_header_has_only_names_and_fits_the_rows_below_it(lines, index):
    found = Table.find(lines, Timestamps(), ("", ""))

    assert index == (found and found[0])


def test_a_quoted_cell_of_csv_may_have_lines_that_look_like_rows():
    assert [f"a\n{TIME},b"] == messages("time,message", f'{TIME},"a', f'{TIME},b"')


@pytest.mark.parametrize(
    ("header", "first", "second"),
    [
        ("level\tuser\tmessage", "info\tada\t", "b\tc"),
        ("level\tmessage", "info\t", "\tat A.b"),
        ("time\tuser\tmessage", f"{TIME}\tada\t", f"{TIME}\tc"),
        ("time\tmessage", f"{TIME}\t", "soon\tc"),
        ("time\tmessage", "\t", f"{TIME}\tc"),
    ],
)
def test_a_quoted_cell_of_tsv_goes_on_unless_both_lines_look_like_rows(header, first, second):
    assert [f"a\n{second}"] == messages(header, f'{first}"a', f'{second}"')


@pytest.mark.parametrize("written", ["1704096000", "Jan 1, 2024 08:00:00"])
def test_any_time_shows_that_a_line_of_tsv_is_a_row(written):
    assert ['"a', 'b"'] == messages("time\tmessage", f'{written}\t"a', f'{written}\tb"')


def test_a_quote_that_is_open_beyond_the_limit_joins_no_rows_and_spoils_no_later_one(monkeypatch):
    monkeypatch.setattr(delimited, "ROW_CHARACTERS", 30)

    assert ['"a', "long line", 'b"', "c\nd"] == messages(
        "time,message", f'{TIME},"a', "long line", 'b"', f'{TIME},"c', 'd"'
    )


def test_a_short_row_of_csv_keeps_its_quoted_separator():
    assert [{"message": "a,b", "@timestamp": TIME_NS}] == rows("time,message,user", f'{TIME},"a,b"')


def test_a_line_of_one_cell_is_only_a_text():
    assert {"message": "at A.b"} == rows("time,message", f"{TIME},a", "at A.b")[1]


@pytest.mark.parametrize(("row", "text"), [("soon,a", "soon,a"), ("soon,a,ada,,", "a"), (f"{TIME},a", "a")])
def test_a_row_that_neither_fits_nor_has_a_time_is_its_own_text(row, text):
    assert text == messages("time,message,user", f"{TIME},a,ada", row)[1]


def test_an_undated_row_with_further_cells_is_its_own_text_only_in_a_table_with_times():
    assert "soon,a,b" == messages("time,message", f"{TIME},a", "soon,a,b")[1]
    assert ["a,b"] == messages("level,message", "info,a,b")


def test_blank_cells_beyond_the_header_do_no_harm_beside_a_number():
    assert ["200"] == messages("time,bytes,message", f"{TIME},1,200,,")


def test_a_column_that_the_header_lacks_is_the_text_of_a_table_without_one():
    (row,) = rows("time,user", f"{TIME},ada,a, b")

    assert {"message": "a, b", "@timestamp": TIME_NS, "user": "ada"} == row


@pytest.mark.parametrize(
    ("header", "cells"),
    [
        ("time,tz", "2024-01-01 09:00:00,cet"),
        ("time,tz", "2024-01-01 08:00:00,"),
        ("time,tz", "1704096000,CET"),
        ("time,tz", f"{TIME},CET"),
        ("time,date", f"{TIME},"),
    ],
)
def test_a_zone_or_a_date_in_another_column_counts_only_where_the_time_needs_it(header, cells):
    (row,) = rows(f"{header},message", f"{cells},a")

    assert TIME_NS == row["@timestamp"]
    assert "time" not in row


def test_a_time_of_day_without_its_date_stays_a_field():
    assert [{"message": "a", "time": "08:00:00"}] == rows("date,time,message", ",08:00:00,a")


def test_the_last_cell_of_a_row_with_too_many_has_the_rest(monkeypatch):
    monkeypatch.setattr(delimited, "COLUMNS", 3)

    assert ['a,b,"c",d'] == messages("time,message", f'{TIME},"a",b,"c",d')


def test_a_quoted_cell_of_a_short_row_of_tsv_loses_its_quotes():
    assert ["a"] == messages("time\tmessage\tuser\tapp", f'{TIME}\t"a"\tada')


def test_a_line_that_is_open_at_the_limit_is_a_row_and_leaves_the_next_its_whole_limit(monkeypatch):
    monkeypatch.setattr(delimited, "ROW_CHARACTERS", 30)

    assert ['"a long text', "c\nd"] == messages("time,message", f'{TIME},"a long text', f'{TIME},"c', 'd"')
