"""The latest header of an IIS or CSV file applies, wherever the requests of a collector end."""

import time

import pytest

from tests.support.scripts.reread_handover import host  # noqa: F401 (a fixture)

YESTERDAY = time.strftime("%Y-%m-%d", time.gmtime(time.time() - 86_400))
TIME = f"{YESTERDAY} 08:00:00"
IIS = [
    "#Software: IIS\r\n#Fields: date time cs-uri-stem sc-status sc-substatus\r\n" + f"{TIME} /old 200 0\r\n" * 20,
    "#Software: IIS\r\n#Fields: date time cs-uri-stem sc-bytes sc-status\r\n",
    f"{TIME} /pay 5120 500\r\n",
]
ROWS = f"{TIME},info,paid,ann\n" * 20


def collect(machine, pieces, name, encoding="utf-8", **options):
    options.setdefault("tz", "UTC")
    for piece in pieces:
        machine.write(piece.encode(encoding), name)
        machine.start(name, **options)  # This kills the previous collector.
        machine.run(2)


def upload(machine, pieces, *_):
    assert 300 > machine.http.simulate_post("/v1/ingest", body="".join(pieces).encode()).status_code


def assert_new_iis_columns(machine):
    (record,) = machine.messages("/pay")
    assert record["time"].startswith(f"{YESTERDAY}T08:00:00")
    assert [500, 5120, None] == [record["fields"].get(name) for name in ("status", "bytes", "substatus")]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le"])
def test_a_later_iis_header_applies_after_a_restart(machine, encoding):
    collect(machine, IIS, "iis.log", encoding, tz="Europe/Berlin")
    assert_new_iis_columns(machine)


def test_a_header_that_a_second_reading_has_passed_applies(machine, host):  # noqa: F811
    host.write(IIS[0])
    host.collect("*.log")
    host.write(IIS[1])
    host.again("*.log")
    host.write(IIS[2])
    host.collect("*.log")
    assert_new_iis_columns(machine)


@pytest.mark.parametrize("store", [collect, upload])
@pytest.mark.parametrize(
    ("header", "row"),
    [
        ("time,user,level,message", f"{TIME},bob,error,declined"),
        ("level,message,user,host,time", f"error,declined,bob,web,{TIME}"),
        ('\ufeff"user";"level";"msg";"timestamp"', f"bob;error;declined;{TIME}"),
    ],
)
def test_a_later_csv_header_applies(machine, store, header, row):
    store(machine, [f"time,level,message,user\n{ROWS}", f"{header}\n", f"{row}\n", f"{row}\n"], "audit.csv")

    assert ["declined"] * 2 + ["paid"] * 20 == machine.texts()
    records = machine.messages("level=error user=bob")
    assert [f"{YESTERDAY}T08:00:00"] * 2 == [record["time"][:19] for record in records]


def test_a_return_to_the_first_header_applies_below_a_title(machine):
    first, second = "time,level,message,user\n", "time,user,level,message\n"
    collect(machine, [f"Audit\n{first}{ROWS}", second, f"{TIME},ann,info,paid\n", first, ROWS], "audit.csv")

    assert ["paid"] * 41 == machine.texts("user=ann")


@pytest.mark.parametrize(
    ("start", "row", "text"),
    [
        ("level,message,state\ninfo,paid,new", "info,event,created", "event"),
        ("level,message,state\ninfo,paid,new", "warn,message,state", "message"),
        (f"time,message,state\n{TIME},paid,new", ",event,created", "event"),
        (f"time,message,state\n{TIME},paid,new", f"{TIME},message,state", "message"),
    ],
)
def test_a_row_of_words_is_not_a_header(machine, start, row, text):
    upload(machine, [f"{start}\n{row}\n"])
    assert [text, "paid"] == machine.texts()


def test_the_hosts_of_the_first_lines_are_still_known_in_later_chunks(machine):
    start = "Nov  4 08:00:00 web7 sshd[1]: started\n" * 20
    collect(machine, [start, "Nov  4 08:00:01 web7 shop: paid\n"], "all.log")

    assert 21 == len(machine.texts("@host=web7"))
