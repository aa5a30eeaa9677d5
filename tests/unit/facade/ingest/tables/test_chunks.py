"""What is taken of the collector's chunks, and what it must send again."""

from unittest.mock import ANY

import pytest

from common.security.tokens import PRINTED_PREFIX, new_secret
from tests.support.bodies import EARLIER, MANY, TIME, chunk, collect, collect_chunks, file_of, post
from tests.support.tables import Answer, DistinctKeys, Having, Hidden, Refused, Stored, table

FIRST, SECOND = f"{EARLIER} INFO started", f"{TIME} ERROR failed"
FRAME = "\tat App.main(App.java:1)"
TRACE = f"{SECOND}\n{FRAME}"
PATH, PART = "log.file.path", "threefold.part"
TABLE = f"time,message\n{TIME},first\n"
PIECE = {"log": "a" * 16_384, "stream": "stderr"}  # of a long line of Docker


def send(data, **members):
    """A request with these bytes, which may end within a line."""
    return collect_chunks(chunk(data, **members))


def later(head, *lines, **members):
    """A request with lines that are not the first of their file."""
    return collect(*lines, head=head, is_first=False, **members)


def taken(*lines, **members):
    """The answer that these lines need not be sent again, and that no record was cut."""
    return Answer(chunks=[{"taken": len(file_of(*lines, "")), **members}])


UNFINISHED = file_of(FIRST, TRACE, "\tat unfinished")
LAST_ENTRIES = [
    ([FIRST] * 20, [SECOND, FRAME]),
    (['{"msg":"a"}'] * 30 + [FIRST], [SECOND, FRAME]),
    ([FIRST] * 20, [SECOND, *["detail"] * 20]),
    (["plain"] * 20, ["failed", *[FRAME] * 3]),
    ([FIRST] * 20, [SECOND, *[f"  {FIRST}"] * 20]),
    ([], [f"{TIME} stderr F failed", *[f"{TIME} stderr F {FRAME}"] * 20]),
    ([FIRST], [SECOND, *[FRAME] * 20]),
]
A = {"msg": "a"}

test_the_end_of_a_chunk_says_how_much_is_left = table(
    {
        "the last entry": [(send(UNFINISHED, end=end), FIRST, taken(FIRST)) for end in ("open", "limit")],
        "the last line": (send(UNFINISHED, end="pause"), FIRST, TRACE, taken(FIRST, TRACE)),
        "nothing": (send(UNFINISHED), FIRST, f"{TRACE}\n\tat unfinished", Answer(chunks=[{"taken": len(UNFINISHED)}])),
        "exactly the last entry of many": [
            (collect(*before, *last, end="open"), *[ANY] * len(before), taken(*before)) for before, last in LAST_ENTRIES
        ],
        "an only entry": (collect(TRACE, end="open"), taken()),
        "an only entry at the limit": (
            collect(TRACE, end="limit"),
            TRACE,
            Answer(chunks=[Having(taken=len(TRACE) + 1)]),
        ),
        "JSON up to the last line end": (
            send(file_of(*[A] * MANY, '{"msg":'), end="open"),
            *["a"] * MANY,
            taken(*[A] * MANY),
        ),
        "nothing can continue JSON": (collect(FIRST, A, end="open"), FIRST, "a", taken(FIRST, A)),
        "a trace that ends with its chunk": (
            send(file_of(TRACE, FRAME, FIRST), end="limit"),
            Stored(fields={}),
            taken(TRACE, FRAME),
        ),
        "flat lines": (
            send(file_of(SECOND, "detail", "more"), end="limit"),
            Stored(fields={}),
            taken(SECOND, "detail"),
        ),
        "a piece before JSON": [
            (collect(piece, *[f'{TIME} stdout F {{"msg":"a"}}'] * MANY, end="open"), taken())
            for piece in (f"{TIME} stderr P start", PIECE)
        ],
        "a piece before much JSON": (collect(PIECE, *[{"msg": "a" * 820}] * MANY, end="open"), taken()),
        "an unfinished row": (later(TABLE, f'{TIME},"open', end="open"), taken(preamble={"header": "time,message"})),
        "a quoted cell with lines of JSON": (
            later(TABLE, f"{TIME},second", f'{TIME},"open', *['{""msg"":1}'] * MANY, end="open"),
            "second",
            taken(f"{TIME},second", preamble={"header": "time,message"}),
        ),
    }
)


def encoded(encoding, line_end):
    """A row for a later chunk, whose head shows its encoding and its line ends."""
    first, second = ((text + line_end).encode(encoding) for text in (FIRST, SECOND))
    return (
        send(first + second, head=first * 2, is_first=False, end="open"),
        FIRST,
        Answer(chunks=[{"taken": len(first)}]),
    )


CRASH = "panic: no\n\ngoroutine 1 [running]:\nmain.main()"
OPEN_ROW = f'time,message\n{TIME},"a'
SECRET = new_secret()
PRINTED = f"export {PRINTED_PREFIX}{SECRET}"

test_a_chunk_is_read_as_a_part_of_its_file = table(
    {
        "the columns of the head": (
            later(f"time,user,message\n{TIME},ada,first\n", f"{TIME},bob,second"),
            Stored("second", TIME, {"user": "bob"}),
        ),
        "the head is not read twice": (send(TABLE, head=TABLE), "first"),
        "no head, no table": (send(TABLE, is_first=False), *TABLE.split()),
        "a title in a file that is named as a table": (
            collect("Export", TABLE, fields={PATH: "/a/export.CSV"}),
            "first",
        ),
        "a title in another file": [
            (collect("Export", TABLE, fields={PATH: path}), "Export", *TABLE.split())
            for path in ("/a/app.log", "/a.csv/app")
        ],
        "the backlog ends in a row": (collect(OPEN_ROW, 'b"', backlog=len(OPEN_ROW) + 1), "a\nb"),
        "encodings": [encoded("utf-16-le", "\n"), encoded("utf-16-be", "\n"), encoded("utf-8", "\r")],
        "UTF-16 with the byte of a carriage return": (send("čeká Dvořák".encode("utf-16")), "čeká Dvořák"),
        "carriage returns beside other line ends": [
            (later(head, "30%\r40%"), "30%\r40%") for head in ("10%\r20%\n", "10%\r")
        ],
        "a crash at the start": (later(f"{FIRST}\n", CRASH), CRASH),
        "a line is never a batch": [
            (collect(line), line)
            for line in ('{"logs":[{"msg":"a"},{"msg":"b"}]}', '[{"msg":"a"},{"msg":"b"}]', '{"logs":[{"msg":"a')
        ],
        "each chunk has its fields": (
            collect_chunks(chunk(f"{FIRST}\n" * MANY, fields={PATH: "a"}), chunk(FIRST, fields={PATH: "b"})),
            *[Stored(fields={PATH: "a"})] * MANY,
            Stored(fields={PATH: "b"}),
            DistinctKeys(),
        ),
        "the admin token in a file": (collect(PRINTED), Having("export"), Hidden(SECRET), taken(PRINTED)),
        "the admin token in an entry": (collect(entries=[PRINTED]), Having("export"), Hidden(SECRET)),
    }
)

CRON = "Nov 24 07:00:00 pluto cron[7]: ran"
PLUTO, VENUS = (f"Nov 24 07:00:01 {name} billing invoice sent" for name in ("pluto", "venus7"))


def host(name):
    return Stored(fields=Having(host=name))


test_a_word_is_a_host_only_if_the_file_shows_that = table(
    {
        "an ordinary file": (later(f"{FIRST}\n", VENUS, fields={PATH: "/var/log/app.log"}), host(None)),
        "its name": (later(f"{FIRST}\n", VENUS, fields={PATH: "/var/log/syslog"}), host("venus7")),
        "the first line of its head": (later(f"{CRON}\n{FIRST}\n", VENUS), host("venus7")),
        "a later line shows only its own host": (later(f"{FIRST}\n{CRON}\n", VENUS, PLUTO), host(None), host("pluto")),
        "its first line": (collect(CRON, VENUS), host("pluto"), host("venus7")),
        "the host of the collector": (collect(PLUTO, query="field.collector.host=pluto.example"), host("pluto")),
    }
)

test_the_collector_learns_what_was_refused = table(
    {
        "a binary file alone": (
            collect_chunks(chunk(b"\x07\0\0\0\0\0\0\0pts/0\0\0\0\0\n"), chunk(FIRST)),
            FIRST,
            Answer(chunks=[Having("refused"), Having(refused=None)]),
        ),
        "a signature in the head": [
            (later(head, FIRST), Answer(chunks=[Having("refused")])) for head in (b"\x1f\x8b\x08", b"LPKSHHRH")
        ],
        "another body": (post("/v1/collect", b"x" * 2**21), Refused(400, "/v1/ingest")),
        "a larger body": (post("/v1/collect", b"x" * (2**21 + 1)), Refused(413, "limit")),
    }
)


@pytest.mark.slow
def test_a_key_depends_on_the_request_and_the_place_of_its_record(log):
    """Neither a mask nor a blank entry changes it, so every host and release recognises a repeat."""

    def keys(key, middle="b", **settings):
        request = collect_chunks(chunk(entries=["card 000000", middle, "c"]), chunk(FIRST), key=key).under(**settings)
        return [message.key for message in log.send(request).messages]

    usual = keys("0" * 32)

    assert 4 == len(set(usual))
    assert usual == keys("0" * 32)
    assert set(usual).isdisjoint(keys("0" * 31 + "1"))
    assert usual == keys("0" * 32, mask_patterns=("0{6}",))
    assert usual[2:] == keys("0" * 32, middle="")[1:]
