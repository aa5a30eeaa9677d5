"""Which old records of the collector keep their times, which get today's, and which are left out.

The backlog was not seen arriving. Its expired records are history, and are rejected, until a recent one has come.
"""

from datetime import UTC, datetime, timedelta

from tests.support.bodies import MANY, TIME, TIME_NS, TIME_S, chunk, collect, collect_chunks, file_of
from tests.support.tables import ARRIVAL, Answer, Having, Stored, table

NOW = datetime.now(UTC).replace(microsecond=0)


def ago(days):
    return f"{NOW - timedelta(days=days):%Y-%m-%dT%H:%M:%S}.000Z"


def line(days):
    return f"{ago(days)} INFO polling"


def kept(days):
    return Stored(line(days), ago(days), {})


def redated(days):
    return Stored(line(days), ARRIVAL, {"time": ago(days).replace(".000", "")})


def found(backlog, arrived=(), *, since=None, **members):
    """A request with lines that the collector has found and then seen arriving, under a retention of 90 days."""
    query = f"since={ago(since)}" if since else ""
    return collect(*backlog, *arrived, backlog=len(file_of(*backlog, "")), query=query, **members).under(
        retention_days=90
    )


def result(*, ends_history=None, rejected=None):
    return Answer(chunks=[Having(ends_history=ends_history, rejected=rejected)])


OLD = line(60)
JOURNAL = {"MESSAGE": "old", "__REALTIME_TIMESTAMP": f"{TIME_S}000000"}
UNDATED = "user=ada n=1"  # a record of its own, with the time of a neighbour

test_only_the_backlog_keeps_an_old_time = table(
    {
        "thirty days": [
            (found([], [line(29), line(31)]).under(retention_days=days), kept(29), redated(31)) for days in (0, 90)
        ],
        "all is backlog by default": (collect(OLD, OLD), kept(60), kept(60)),
        "the start of a line counts": [
            (collect(OLD, OLD, backlog=size), kept(60), redated(60)) for size in (1, len(OLD) + 1)
        ],
        "the start of the second line": (collect(OLD, OLD, backlog=len(OLD) + 2), kept(60), kept(60)),
        "the start of an unfinished line": (
            collect_chunks(chunk(file_of(OLD, OLD, "unfinished"), end="pause", backlog=2 * len(OLD) + 11)),
            kept(60),
            kept(60),
        ),
        "recent lines count too": (found([line(1)] * MANY, [OLD], is_history=False), *[kept(1)] * MANY, redated(60)),
        "an arriving line does not join it": (found([OLD], ["plain"]), kept(60), Stored("plain", ARRIVAL, {})),
        "the journal is backlog": (collect(entries=[JOURNAL]), Stored("old", TIME)),
        "syslog is not": (collect(entries=[OLD], backlog=0), redated(60)),
        "blank entries count": (
            collect(entries=[JOURNAL, "", JOURNAL], backlog=2),
            Stored("old", TIME),
            Stored("old", ARRIVAL),
        ),
        "a replaced time keeps its name": (
            found([], [{"msg": "a", "ts": TIME_NS + 250_000_000}]),
            Stored("a", ARRIVAL, {"ts": "2025-11-24T08:00:00.25Z"}),
        ),
        "and its spelling": (
            found([], [{"msg": "a", "time": TIME, "n": 1}]),
            Stored("a", ARRIVAL, {"time": TIME, "n": 1}),
        ),
        "that of a neighbour is no field": (
            found([], [OLD, UNDATED]),
            redated(60),
            Stored(UNDATED, ARRIVAL, {"user": "ada", "n": 1}),
        ),
        "the longer retention of the cluster": (
            found([line(100)], is_history=False).under(days_in_force=lambda _: 365),
            kept(100),
        ),
    }
)

test_the_history_ends_at_the_first_certainly_recent_line = table(
    {
        "a later expired line is stray": (
            found([line(100), line(1), line(100)]),
            kept(1),
            redated(100),
            result(ends_history=True, rejected=1),
        ),
        "only recent lines": (found([line(1)]), kept(1), result(ends_history=True)),
        "after an old one": (found([OLD, line(1)]), kept(60), kept(1), result(ends_history=True)),
        "an undated line does not bring it back": (
            found([line(1), UNDATED]),
            kept(1),
            UNDATED,
            result(ends_history=True),
        ),
        "old, future, undated, without a year": [
            (found([text]), text, result())
            for text in (OLD, line(-1), UNDATED, f"{NOW - timedelta(days=1):%b %d %H:%M:%S} web cron: ran")
        ],
        "recent but expired": (found([line(20)], [line(10)]).under(retention_days=7), redated(10), result(rejected=1)),
        "only backlog is history": (found([line(100)], [line(100)]), redated(100), result(rejected=1)),
        "an undated line before an expired one": (found([line(100), UNDATED, line(100)]), result(rejected=3)),
        "before a recent one": (found([line(100), UNDATED, line(1)]), Stored(UNDATED, ARRIVAL), kept(1)),
        "at the end": (found([line(100), UNDATED]), Stored(UNDATED, ARRIVAL)),
        "many undated lines are a log of their own": (
            found([line(100), *[UNDATED] * 201, line(100)]),
            *[Stored(UNDATED, ARRIVAL)] * 201,
            result(rejected=2),
        ),
        "it does not begin again": (
            found([line(100), UNDATED, line(1)], is_history=False),
            redated(100),
            Stored(UNDATED, ARRIVAL),
            kept(1),
            result(),
        ),
        "no backlog": [(found(backlog, [line(1)]), kept(1), result()) for backlog in ([], [""])],
    }
)

test_since_leaves_out_the_earlier_backlog = table(
    {
        "and nothing that has arrived": (found([line(6), line(5)], [line(6)], since=5), kept(5), kept(6)),
        "all is backlog by default": (collect(OLD, line(5), query=f"since={ago(5)}"), kept(5), Answer(stored=1)),
        "an undated line only before an earlier record": (
            found([line(6), "a=1 n=1", line(6), "b=1 n=1", line(1), line(6), "c=1 n=1"], since=5),
            "b=1 n=1",
            kept(1),
            "c=1 n=1",
        ),
        "what is left out counts as backlog": (found([line(80), UNDATED, line(80)], [OLD], since=70), redated(60)),
        "neither a neighbour's time nor an unreadable one is trusted": (
            found(
                [line(1), UNDATED, line(6), {"msg": "unreadable", "ts": "2025-13-45T00:00:00Z"}, {"msg": "none"}],
                since=5,
            ),
            kept(1),
            "unreadable",
            "none",
        ),
    }
)


def changed(days, backlog, arrived=(), *, retention_days=90, **members):
    """Like `found`, for a file that was last changed some days ago."""
    changed_ns = int((NOW - timedelta(days=days)).timestamp()) * 10**9
    request = found(backlog, arrived, changed_ns=changed_ns, **members)
    return request.under(retention_days=retention_days)


test_undated_backlog_gets_the_last_change_of_its_file = table(
    {
        "but not what has arrived": (changed(2, [UNDATED], [UNDATED]), Stored(UNDATED, ago(2)), Stored(time=ARRIVAL)),
        "a neighbour's time stays": (changed(2, [line(3), UNDATED]), kept(3), Stored(UNDATED, ago(3))),
        "unless it is expired": (changed(2, [line(100), UNDATED]), Stored(UNDATED, ago(2))),
        "an unreadable time is a field": (
            changed(2, [{"msg": "a", "ts": "2025-13-45T00:00:00Z"}]),
            Stored("a", ago(2), {"ts": "2025-13-45T00:00:00Z"}),
        ),
        "it ends no history": (changed(2, [UNDATED]), UNDATED, result()),
        "since leaves out no more": (changed(2, [UNDATED], since=1), Stored(UNDATED, ago(2))),
        "any age without retention": (changed(400, [UNDATED], retention_days=0), Stored(UNDATED, ago(400))),
        "expired, nearly expired, in the future, or from an unset clock": [
            (changed(days, [UNDATED], retention_days=limit), Stored(UNDATED, ARRIVAL))
            for days, limit in ((100, 90), (89.5, 90), (0.3, 0.5), (-1, 90), (20_000, 0))
        ],
        "the longer retention of the cluster": (
            changed(100, [UNDATED]).under(days_in_force=lambda _: 365),
            Stored(UNDATED, ago(100)),
        ),
        "a limit of size would remove it first": (
            changed(2, [UNDATED]).under(at_risk_until_ms=lambda _: int(NOW.timestamp() - 86_400) * 1_000),
            Stored(UNDATED, ARRIVAL),
        ),
    }
)
