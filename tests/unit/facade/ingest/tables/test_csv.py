"""The columns and the rows of CSV and TSV."""

from tests.support.bodies import EARLIER, LATER, TIME, TIME_S, upload
from tests.support.tables import ARRIVAL, Having, Stored, table

CSV = f'Date,Host,Status,Message\n{TIME},web-1,error,"a, ""b""\n\nc"\n{LATER},,info,d\n'
ROWS = (
    Stored('a, "b"\n\nc', TIME, {"level": "error", "Host": "web-1", "Status": "error"}),
    Stored("d", LATER, {"level": "info", "Status": "info"}),
)
HEADER = "time,message"
LOCAL = "2025-11-24 09:00:00"  # TIME in Berlin


def no_table(*lines):
    """A row for lines that are stored as they are."""
    return upload(*lines), *lines


def own_text(header, cells):
    """A row for a dated line whose cells cannot be told apart."""
    return upload(header, f"{TIME},{cells}"), Stored(f"{TIME},{cells}", TIME)


test_the_rows_of_an_export_are_records = table(
    {
        "commas": (upload(CSV), *ROWS),
        "a title": (upload(f"Export of 2 rows,,,\n\n{CSV},,,\nDate,Host,Status,Message"), *ROWS),
        "an error above the header": (upload(f"ERROR no access\n{CSV}"), "ERROR no access", *ROWS),
        "semicolons": (upload("sep=;", CSV.replace(",", ";").replace("a;", "a,")), *ROWS),
        "tabs": (upload(CSV.replace(",", "\t").replace("a\t", "a,")), *ROWS),
        "other times": (
            upload(CSV.replace(TIME, '"Nov 24, 2025 @ 08:00:00.000"').replace(LATER, "1763971209000")),
            *ROWS,
        ),
        "carriage returns": (upload(CSV.replace("\n2", "\r2").rstrip()), *ROWS),
        "two columns for the time": (upload(CSV.replace("Date", "Date,Time").replace("24T", "24,")), *ROWS),
        "a repeated header and an empty row": (upload(HEADER, f"{TIME},a", ",", HEADER, f"{TIME},b"), "a", "b"),
    }
)

test_a_header_has_only_names_and_fits_the_rows_below_it = table(
    {
        "no time below it": no_table(HEADER, "soon,ok"),
        "no usual names": [no_table("user,message", "ada,ok"), no_table("level,user", "info,ada")],
        "below a log line": (
            upload(f"{TIME} started", HEADER, f"{TIME},ok"),
            f"{TIME} started\n{HEADER}",
            f"{TIME},ok",
        ),
        "below JSON": (upload({"msg": "a"}, HEADER, f"{TIME},ok"), "a", HEADER, f"{TIME},ok"),
        "no rows": [no_table("title", HEADER), no_table("level,message")],
        "a sentence": no_table("time,message,it's late", f"{TIME},a,b"),
        "too few cells": no_table("time,user,bytes", f"{TIME},ada"),
        "no level below it": no_table("level,message", "soon,a"),
        "one column": no_table("time", TIME),
        "too many columns": no_table(HEADER + ",a" * 1_999, f"{TIME},a"),
        "too long": (upload(f"{HEADER},{'a' * 100_000}", f"{TIME},a"), Having(HEADER), Having("aaa"), f"{TIME},a"),
        "an empty row first": (upload("time,user", ",", f"{TIME},ada"), Stored(fields={"user": "ada"})),
        "an open quote first": (upload("message,time", '"open'), '"open'),
        "further cells first": (upload("message,time", f"a,b,{TIME}"), f"a,b,{TIME}"),
        "a status": (upload("status,message", "error,a"), "a"),
        "a comment": (upload("a title", f"# {HEADER}", f"{TIME},a"), "a"),
    }
)

test_columns_give_the_text_and_the_fields = table(
    {
        "the most usual name": (
            upload("time,event,message", f"{TIME},login,ok"),
            Stored("ok", TIME, {"event": "login"}),
        ),
        "a named text": (upload("time,event,message", f"{TIME},login,ok", query="msg_field=event"), "login"),
        "a named text is not parsed": (
            upload("at,what,n", f"{TIME},a=1 b=2,007", query="msg_field=what&time_field=at"),
            Stored("a=1 b=2", TIME, {"n": "007"}),
        ),
        "named columns that are missing": (
            upload(HEADER, f"{TIME},a", query="msg_field=note&time_field=seen"),
            Stored("a", TIME, {}),
        ),
        "no text": (upload("time,status", f"{TIME},500"), Stored(f"{TIME},500", TIME, {"status": 500})),
        "a text that the header lacks": [
            (upload("Level,Date and Time", f"Error,{TIME},a, b"), Stored("a, b", TIME, {"Level": "Error"})),
            (upload("time,user", f"{TIME},ada,a, b"), Stored("a, b", TIME, {"user": "ada"})),
        ],
        "only plain integers are numbers": (
            upload("time,a,b,c,d,message", f"{TIME},-12,007,1234567890123456,,ok"),
            Stored("ok", TIME, {"a": -12, "b": "007", "c": "1234567890123456"}),
        ),
        "missing and repeated names": (
            upload("time,,user,user,message", f"{TIME},x,ada,bob,ok"),
            Stored("ok", TIME, {"column_2": "x", "user": "ada", "user_4": "bob"}),
        ),
        "a status that names a level": (
            upload("time,status,message", f"{TIME},Error,a", f"{TIME},E,b", f"{TIME},200,c"),
            *(Stored(fields=Having(level=level)) for level in ("Error", None, None)),
        ),
    }
)

ZONES = [
    ("Time (CET)", "2025-11-24 09:00:00"),
    ("Time (UTC+01:00)", "2025-11-24 09:00:00"),
    ("Time (UTC-05:00)", "2025-11-24 03:00:00"),
    ("time_utc", "2025-11-24 08:00:00"),
    ("time,tz", "2025-11-24 09:00:00,+01:00"),
    ("time,timezone", "2025-11-24 17:00:00,Asia/Tokyo"),
    ("time,tz", f"{LOCAL},cet"),
    ("time,tz", "2025-11-24 08:00:00,"),
    ("time,tz", f"{TIME_S},CET"),
    ("time,tz", f"{TIME},CET"),
    ("time,date", f"{TIME},"),
    ("Time (CET),timezone", f"{LOCAL},Asia/Tokyo"),
    ("Time (CET),timezone", f"{TIME},Asia/Tokyo"),
]

test_columns_give_the_time = table(
    {
        "a named column": (
            upload("time,seen,message", f"{EARLIER},{TIME},ok", query="time_field=seen"),
            Stored("ok", TIME),
        ),
        "a date and a time of day": (upload("Date;Time;Message", "2025-11-24;08:00:00;ok"), Stored("ok", TIME, {})),
        "an offset, the zone of the header, that of a column": [
            (upload(f"{header},message", f"{cells},a"), Stored("a", TIME, Having(time=None))) for header, cells in ZONES
        ],
        "the header precedes the parameter": (
            upload("TimeGenerated [UTC],Message", '"11/24/2025, 8:00:00 AM",a', query="tz=CET"),
            Stored("a", TIME, {}),
        ),
        "a future time": (
            upload(HEADER, "2200-01-01T00:00:00Z,a"),
            Stored("a", ARRIVAL, Having(time="2200-01-01T00:00:00Z")),
        ),
        "more than a time": (upload(HEADER, f"{TIME} (retry),a"), Stored("a", TIME, {"time": f"{TIME} (retry)"})),
        "a date beside a whole time": (
            upload("time,date,message", f"{TIME},2023-05-05,a"),
            Stored("a", TIME, {"date": "2023-05-05"}),
        ),
        "a time of day without its date": (
            upload("date,time,message", ",08:00:00,a"),
            Stored("a", ARRIVAL, {"time": "08:00:00"}),
        ),
    }
)

test_a_row_that_does_not_fit_loses_nothing = table(
    {
        "further cells belong to a last text": (upload("time,bytes,message", f"{TIME},1,a,b"), "a,b"),
        "a split number": [own_text("time,bytes,message", cells) for cells in ("1,200,ok", "1,234.50,paid")],
        "a text in the middle": [
            own_text("time,message,user", cells)
            for cells in ("a,b,ada", "paid, at last,ada", '"said \\"no\\", twice",ada')
        ],
        "escaped quotes": own_text("time,user,message", '"a \\"b\\", c",ok'),
        "no time, and too few cells": (
            upload("time,user,message", f"{TIME},ada,a", ",bob,b", "at A.b(x, y)"),
            "a",
            Stored("b", fields={"user": "bob"}),
            "at A.b(x, y)",
        ),
        "one cell": (upload(HEADER, f"{TIME},a", "at A.b"), "a", Stored("at A.b", fields={})),
        "it needs a time or all cells": (
            upload("time,message,user", f"{TIME},a,ada", "soon,b", "soon,c,ada,,", f"{TIME},d"),
            "a",
            "soon,b",
            "c",
            "d",
        ),
        "further cells without a time": (upload(HEADER, f"{TIME},a", "soon,a,b"), "a", "soon,a,b"),
        "further cells in a table without times": (upload("level,message", "info,a,b"), "a,b"),
        "blank cells beside a number": (upload("time,bytes,message", f"{TIME},1,200,,"), "200"),
        "a short row of CSV": (upload("time,message,user", f'{TIME},"a,b"'), Stored("a,b", TIME, {})),
        "a short row of TSV": (upload("time\tmessage\tuser\tapp", f'{TIME}\t"a"\tada'), "a"),
    }
)

UNLIKE_ROWS = [
    ("level\tuser\tmessage", "info\tada\t", "b\tc"),
    ("level\tmessage", "info\t", "\tat A.b"),
    ("time\tuser\tmessage", f"{TIME}\tada\t", f"{TIME}\tc"),
    ("time\tmessage", f"{TIME}\t", "soon\tc"),
    ("time\tmessage", "\t", f"{TIME}\tc"),
]
CELLS = [('"cut', "ada"), ("disk full", "ada"), ('27"', "ada"), ('"a', 'b"'), ('"one\n\tat two\nthree"', "ada")]

test_only_a_quoted_cell_joins_lines = table(
    {
        "lines of CSV may look like rows": (upload(HEADER, f'{TIME},"a', f'{TIME},b"'), f"a\n{TIME},b"),
        "not both lines of TSV look like rows": [
            (upload(header, f'{first}"a', f'{second}"'), f"a\n{second}") for header, first, second in UNLIKE_ROWS
        ],
        "any time shows a row of TSV": [
            (upload("time\tmessage", f'{time}\t"a', f'{time}\tb"'), '"a', 'b"')
            for time in (TIME_S, "Jan 1, 2024 08:00:00")
        ],
        "a stray quote": [
            (upload("time\tmessage", f'{TIME}\t"a', f"{TIME}\tb", f"{TIME}\t{last}"), '"a', "b", last)
            for last in ("c", 'c "d" e')
        ],
        "a stray quote without times": (upload("level\tmessage", 'info\t"a', "info\tb", 'info\tc"'), '"a', "b", 'c"'),
        "a quote in the middle of a cell": (upload(HEADER, f'{TIME},"a', f'{TIME},5" disk'), '"a', '5" disk'),
        "quotes in different rows or cells": [
            (
                upload(*map(separator.join, [("time", "message", "user"), *((TIME, *row) for row in CELLS)])),
                '"cut',
                "disk full",
                '27"',
                '"a',
                "one\n\tat two\nthree",
            )
            for separator in "\t|"
        ],
        "an open quote at the end": (upload(HEADER, f'{TIME},"open'), '"open'),
    }
)
