"""What a line format of the user's makes of a line."""

from common.formats.lines.catalog import FormatCatalog
from common.formats.lines.format_schema import FormatDescription
from tests.support.bodies import MANY, TIME, post, upload
from tests.support.tables import Answer, Having, Stored, table

FORMATS = FormatCatalog(
    {
        "winston": FormatDescription(pattern=("<time> <level>: <msg> <json>",)),
        "timed": FormatDescription(pattern=("<time> <level>: <msg> <json> in <took>",)),
        "parts": FormatDescription(pattern=("<time> <level> [<part>] <msg>",), levels={"E": "error"}),
        "bare": FormatDescription(pattern=("<time> <level> <message>",), levels={"E": "error"}),
        "till": FormatDescription(pattern=("<time> | <msg>",), time="%d.%m.%Y %H:%M:%S", tz="Europe/Berlin"),
        "berlin": FormatDescription(tz="Europe/Berlin"),
    }
)


def fits(name, text, **fields):
    """Rows in which an error fits a format, read singly and by column."""
    entry = f"{TIME} {text}"
    record = Stored(entry, TIME, Having(**fields), "error")
    return [
        (
            upload(*[entry] * count, query=f"parse={name}").under(formats=FORMATS),
            *[record] * count,
            Answer(unmatched=None),
        )
        for count in (1, MANY)
    ]


test_json_after_a_message_gives_fields = table(
    {
        "one word": fits("winston", 'error: declined {"order":7}', order=7),
        "several words": fits("winston", 'error: card declined user=ada {"order": 7}', order=7, user="ada"),
        "no words": fits("winston", 'error:  {"order":7}', order=7),
        "braces in it": fits("winston", 'error: no {id} in {"a":1} {"order": 7, "b": {"c": 1}}', order=7, a=None),
        "no JSON": fits("winston", "error: declined", order=None),
        "text after it": fits("timed", 'error: card declined {"order": 7} in 3s', order=7, took="3s"),
    }
)

test_a_line_may_end_before_its_message = table(
    {
        "the message is below": fits("parts", "E [load]\nthree files are missing", part="load"),
        "after a placeholder": fits("bare", "E"),
        "before JSON": fits("winston", "error:"),
        "the blank is still needed before a text": (
            upload(f"{TIME} E [load]ed", query="parse=parts").under(formats=FORMATS),
            Stored(level=None),
            Answer(unmatched=1),
        ),
    }
)

NIGHT_S = 1_761_436_800  # 2025-10-26T00:00:00Z; an hour later, the clocks of Berlin go back from 03:00 to 02:00
LINES = {"till": "26.10.2025 02:10:00 | paid", "berlin": '{"time":"2025-10-26 02:10:00","msg":"paid"}'}


def shipped(minute, time):
    """Rows in which a line of 02:10 in Berlin is shipped so many minutes after midnight in UTC."""
    rows = []
    for name, line in LINES.items():
        for count in (1, MANY):
            values = [[str((NIGHT_S + 60 * minute) * 10**9), line]] * count
            request = post(f"/loki/api/v1/push?parse={name}", {"streams": [{"stream": {}, "values": values}]})
            rows.append((request.under(formats=FORMATS), *[Stored(time=Having(time))] * count))
    return rows


test_the_sender_tells_which_of_two_equal_local_times_is_meant = table(
    {
        "the first": shipped(11, "T00:10:00"),
        "the second": shipped(70, "T01:10:00"),
        "the second, with a delay": shipped(75, "T01:10:00"),
        "too late to tell": shipped(600, "T00:10:00"),
        "syslog": [
            (
                upload(f"2025-10-26T02:10:00.500000{offset} web-1 till[7]: {line}", query=f"parse={name}").under(
                    formats=FORMATS
                ),
                Stored(time=Having(time)),
            )
            for offset, time in (("+02:00", "T00:10:00"), ("+01:00", "T01:10:00"))
            for name, line in LINES.items()
        ],
    }
)
