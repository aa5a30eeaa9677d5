"""Which lines of Docker, CRI and Fluent Bit are joined."""

import json
from unittest.mock import ANY

from tests.support.bodies import EARLIER, LATER, TIME, TIME_S, file_of, ship, upload
from tests.support.tables import Answer, Having, Stored, table

HEAD, FRAME = "Traceback (most recent call last):", '  File "app.py", line 1, in <module>'
TRACE = f"{HEAD}\n{FRAME}"
JAVA = "\tat A.b(A.java:1)"
GO = "panic: no\n\ngoroutine 1 [running]:\nmain.main()\n\t/app/main.go:7 +0x1d\nexit status 2"
PIECE = 16_384  # bytes, after which Docker splits a line
BETWEEN = [f"request {number}" for number in range(20)]  # the most lines of stdout within a trace on stderr


def line(text, stream="stderr", second="00", **members):
    return {"log": text, "stream": stream, "time": f"2025-11-24T08:00:{second}Z"} | members


def stdout(*texts):
    return [line(text, "stdout") for text in texts]


def cri(*lines):
    return upload(*(f"{TIME} {rest}" for rest in lines))


def apart(*lines):
    """A row for lines that stay as they are."""
    return ship(lines), *(members["log"].removesuffix("\n") for members in lines)


test_the_pieces_of_a_long_line_are_joined = table(
    {
        "the time of the first piece": (
            ship([line("a", logtag="P"), line("b", second="05", logtag="F")]),
            Stored("ab", TIME, {"stream": "stderr", "logtag": "F"}),
        ),
        "two pods": (
            ship([line("a", pod="1", _p="P"), line("x", pod="2", _p="P"), line("b", pod="1"), line("y", pod="2")]),
            "ab",
            "xy",
        ),
        "either tag": (ship([line("a", _p="P"), line("b", logtag="F")]), "ab"),
        "the last piece is missing": (ship([line("a", logtag="P"), line("b", logtag="P")]), "ab"),
        "the bytes of a piece of Docker": [
            (upload(line(piece), line("end\n")), f"{piece}end")
            for piece in ("a" * PIECE, "a" * (PIECE + 12), "a" * (PIECE - 1) + "\ufffd", "😀" * (PIECE // 4))
        ],
        "another size": [apart(line("a" * size), line("end\n")) for size in (PIECE - 1, PIECE + 13)],
        "that size with a line end": apart(line("a" * (PIECE - 1) + "\n"), line("next\n")),
        "that size without a stream": apart({"log": "a" * PIECE}, {"log": "next"}),
        "CRI by stream": (
            cri('stdout P {"msg":', "stderr P a ", 'stdout F "b"}', "stderr P c"),
            Stored("b", TIME, {"stream": "stdout"}),
            Stored("a c", TIME, {"stream": "stderr"}),
        ),
        "Fluent Bit's parser of CRI": (
            ship([{"message": text, "logtag": tag} for text, tag in ((HEAD[:5], "P"), (HEAD[5:], "F"), (FRAME, "F"))]),
            Stored(TRACE, fields={"logtag": "F"}),
        ),
    }
)


def test_an_endless_line_is_split_without_loss(log):
    assert "é" * 80_000 == "".join(log.send(cri(*[f"stdout P {'é' * 8_000}"] * 10)).texts)


def in_each_form(trace):
    """Rows for a trace among other lines, from CRI, Docker and Fluent Bit."""
    lines = [*((text, TIME) for text in ("up", "  and running", *trace.split("\n"), "")), ("again", LATER)]
    objects = [{"log": f"{text}\n", "time": time, "src": "a"} for text, time in lines]
    bodies = [f"{time} stderr F {text}" for text, time in lines], objects, [objects]
    return [(upload(*body), "up", "  and running", trace, "again") for body in bodies]


def joined_on_request(members_of, count):
    """Rows for a trace with some frames, as lines and as an array."""
    texts = ["ERROR failed", *[JAVA] * count]
    objects = [*map(members_of, texts)]
    text_name = [*objects[0]][-1]
    return [
        row
        for body in (file_of(*objects), objects)
        for row in (
            (ship(body), "\n".join(texts)),
            (ship(body, f"msg_field={text_name}"), *texts),
            (ship(body, "parse=none"), *texts),
        )
    ]


test_the_lines_of_a_trace_are_joined = table(
    {
        "Go": in_each_form(GO),
        "Java": in_each_form(f"{TIME} ERROR no\n\njava.io.IOException: x\n{JAVA}"),
        "within a second": (ship([line(HEAD), line(FRAME, second="01")]), TRACE),
        "after a second": apart(line(HEAD), line(FRAME, second="01.001")),
        "the times of Fluent Bit": apart({"log": HEAD, "date": TIME_S}, {"log": FRAME, "date": TIME_S + 2}),
        "a pause, and events without a text": (
            ship([line("up"), line("  at home (Ann)", second="09"), *[line("", second="09", kind="beat")] * 2]),
            "up",
            "  at home (Ann)",
            *[Having("beat")] * 2,
        ),
        "a pause after a crash": apart(line("panic: no"), line("a", second="05"), line("b", second="05")),
        "a trace without times": (ship([{"log": HEAD}, {"log": FRAME}]), TRACE),
        "a crash without times": apart({"log": "panic: no"}, {"log": "next request"}),
        "another pod": apart(line(HEAD, pod="1"), line(FRAME, pod="2")),
        "a text with several lines is whole": apart(line(TRACE), line(FRAME)),
        "log beside a message is a field": (
            ship([line(HEAD, message="a"), line(FRAME, message="a")]),
            Stored("a", fields=Having(log=HEAD)),
            Stored("a", fields=Having(log=FRAME)),
        ),
        "messages without a tag": (ship([{"message": HEAD}, {"message": FRAME}, {"log": "a"}]), HEAD, FRAME, "a"),
        "messages beside a log": (
            ship([line("a", message=HEAD, logtag="F"), line("b", message=FRAME, logtag="F")]),
            HEAD,
            FRAME,
        ),
        "a value without a text ends it": [
            (ship([line("failed"), other, line(JAVA)]), "failed", ANY, JAVA)
            for other in ({"log": 7}, {"log": None}, {"n": 1}, "text")
        ],
        "a number ends it": (ship([line("failed"), 7, line(JAVA)]), "failed", JAVA, Answer(rejected=1)),
        "other lines end it": (
            upload(f"{TIME} stderr F failed", *[{"msg": "a"}] * 6, f"{TIME} stderr F {JAVA}"),
            "failed",
            *["a"] * 6,
            JAVA,
        ),
    }
)

test_lines_are_not_joined_if_they_are_wanted_verbatim_or_their_member_is_named = table(
    {
        f"{name}, {count} frames": joined_on_request(members_of, count)
        for name, members_of in {
            "Docker": lambda text: {"log": f"{text}\n"},
            "Fluent Bit": lambda text: {"date": TIME_S, "logtag": "F", "message": text},
        }.items()
        for count in (1, 6)
    },
)


def with_ticks(trace):
    """A row for a trace on stderr, with 15 lines of stdout after each of its lines."""
    lines = trace.split("\n")
    both = [f"{TIME} stderr F {text}" + f"\n{TIME} stdout F tick" * 15 for text in lines]
    request = upload(*both, f"{LATER} stderr F a", f"{LATER} stdout F b", f"{LATER} stderr F c")
    return request, trace, *["tick"] * 15 * len(lines), "a", "b", "c"


test_entries_keep_the_order_of_their_first_lines = table(
    {
        "ordinary lines": apart(line("a"), *stdout("b"), line("c"), *stdout("d")),
        "stdout follows a trace": (
            ship([line(HEAD), *stdout(*BETWEEN), line(FRAME), *stdout(*BETWEEN), line(FRAME)]),
            f"{TRACE}\n{FRAME}",
            *BETWEEN * 2,
        ),
        "one line too many": apart(line(HEAD), *stdout(*BETWEEN, "more"), line(FRAME)),
        "two lines too many": apart(line(HEAD), *stdout(*BETWEEN, "more", "last")),
        "each trace has its own limit": (
            ship([line("warning"), *stdout(*BETWEEN), line('{"msg":"a"}'), line(HEAD), *stdout(*BETWEEN), line(FRAME)]),
            "warning",
            *BETWEEN,
            "a",
            TRACE,
            *BETWEEN,
        ),
        "in a file": [with_ticks(GO), with_ticks(f"java.io.IOException: x\n{JAVA}\n{JAVA}")],
        "another pod within a trace on stdout": (
            ship([*stdout(HEAD), line("request", "stdout", pod="2"), *stdout(FRAME)]),
            TRACE,
            "request",
        ),
        "the next entry of stderr": [
            apart(line(JAVA), *stdout("request"), line(text), *stdout("later"))
            for text in (HEAD, "panic: no", '{"n":1}', "plain")
        ],
        "JSON after a trace": (ship([line(HEAD), line(FRAME), line('{"n":1}')]), TRACE, '{"n":1}'),
        "JSON after a container's line": (upload(f"{TIME} stdout F a", {"time": TIME, "msg": "b"}), "a", "b"),
        "plain lines after a container's": (cri("stdout F a", "b", "c"), "a", f"{TIME} b", f"{TIME} c"),
    }
)


def docker(members, text, query="", **fields):
    """A row for JSON in a line of Docker, whose own members and time are kept."""
    return upload(line(f"{json.dumps(members)}\n"), query=query), Stored(text, TIME, {"stream": "stderr"} | fields)


test_json_in_a_line_of_docker_is_expanded = table(
    {
        "members": docker({"msg": "a", "level": "error", "created": EARLIER}, "a", level="error", created=EARLIER),
        "a member of Docker's": docker({"message": "a", "stream": "orders"}, "a", stream_extracted="orders"),
        "no text": docker({"status": 200}, '{"status":200}', status=200),
        "a named text": docker({"msg": "a"}, '{"msg": "a"}', "msg_field=log"),
    }
)
