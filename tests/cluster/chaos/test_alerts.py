"""A short form of `python -m tests.chaos.alerts`, on loopback."""

import time
from contextlib import closing

import pytest

from common import ids
from tests.chaos.alerts import BACK_MS, CONDITIONS, DATED, NUMBERS, Site, Trial
from tests.support.commands import threefold
from tests.support.served import wait_until_in_sync
from tests.support.waiting import eventually

FIXED = [{"msg": text, "service": "shop"} for text in ("disk full", "the card was declined")]


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """Three running hosts."""
    with closing(Site(tmp_path_factory.mktemp("alerts"))) as hosts:
        hosts.start(*NUMBERS)
        yield hosts


def resolve_errors(site):
    """Resolve the kinds of FIXED, which then get late lines. Returns the marks."""

    def post(age_ms):
        dated = ids.text_of_ms(ids.now_ms() - age_ms)
        site.call("POST", DATED, [line | {"time": dated, "key": ids.new_id()} for line in FIXED])

    post(120_000)
    rule = {"query": "service=shop", "new": "1d", "notify": ["ops"]}
    site.call("PUT", "/v1/alerts/back", rule)
    for line in FIXED:
        site.call("POST", "/v1/marks", {"kind": line["msg"], "service": "shop", "state": "resolved"})
    post(60_000)
    return site.call("GET", "/v1/marks")


def regressions(site):
    """The reported kinds, without repeated deliveries."""
    reported = {sent["id"]: sent["values"] for _, sent in site.received("back")}.values()
    assert all("resolved_at" in values for values in reported)
    return [values["record_kind"] for values in reported]


def test_every_match_is_reported_through_kills_an_outage_and_a_restore(site, tmp_path):
    """Undelivered notifications survive the death of two hosts. A restored backup has the rules, which go on.

    Among them is a threshold, whose old window a late record completes, and a digest whose evaluator is killed.
    Two resolved kinds come back: one after the kills, and one after the restore.
    """

    def operate(*arguments):
        ended = threefold(*arguments, THREEFOLD_CONFIG=str(site.config))
        assert 0 == ended.returncode, ended.stderr

    late = {"msg": "late", "status": 500, "time": ids.text_of_ms(ids.now_ms() - BACK_MS)}
    threshold = {"query": "late", "by": "status", "above": 3, "window": "1m", "notify": ["ops"]}
    site.call("POST", DATED, [late | {"key": key} for key in "abc"] + [late | {"key": "d", "status": 501}])
    site.call("PUT", "/v1/alerts/burst", threshold)
    marks = resolve_errors(site)
    trial = Trial(site, fault_s=2)
    trial.phase("no fault", 2)
    jammed = {"msg": "printer jammed", "level": "error", "time": ids.text_of_ms(ids.now_ms() - 3_600_000)}
    site.call("POST", DATED, [jammed | {"key": f"jam-{number}"} for number in range(20)])

    def schedule_digest():
        """False if the request was so slow that the rule may have begun after its time."""
        due_s = int(time.time()) + 3
        at = time.strftime("%H:%M:%S", time.gmtime(due_s))
        site.call("PUT", "/v1/alerts/digest", {"query": "printer", "changes": at, "notify": ["ops"]})
        is_in_time = time.time() < due_s
        if not is_in_time:
            site.call("DELETE", "/v1/alerts/digest")
        return is_in_time

    eventually(schedule_digest)
    trial.phase("faults", 6, trial.outage(0, [trial.kill_pair]))
    digests = [digest for _, digest in eventually(lambda: site.received("digest"))]
    assert 1 == len({digest["id"] for digest in digests})
    assert ["printer jammed"] == [row["title"] for row in digests[0]["changes"]]
    assert [] == regressions(site)
    site.call("POST", "/v1/messages?msg_field=msg", FIXED[:1])
    assert ["disk full"] == eventually(lambda: regressions(site))

    wait_until_in_sync(*site.facades.values())
    operate("backup", str(tmp_path / "backup"), *site.data(1))
    site.kill(*NUMBERS)
    for number in NUMBERS:
        operate("cluster", "wipe", "--yes", *site.data(number))
    operate("restore", str(tmp_path / "backup"), *site.data(1))
    site.start(*NUMBERS)
    assert {"back", "burst", "digest", "lots", "probe", *CONDITIONS} == {
        rule["name"] for rule in site.call("GET", "/v1/alerts")["alerts"]
    }
    assert marks == site.call("GET", "/v1/marks")
    site.call("POST", "/v1/messages?msg_field=msg", FIXED)
    trial.phase("restored", 2, [trial.probe])
    assert ["restored"] == [notice["occasion"] for _, notice in eventually(lambda: site.received("threefold"))]
    assert [] == site.received("burst")
    site.call("POST", DATED, [late | {"key": "e"}])
    _, burst = eventually(lambda: site.received("burst"))[0]
    assert 4 == burst["count"]
    assert {"status": "500"} == burst["group"]
    assert 4 == len(burst["lines"])
    eventually(lambda: len(regressions(site)) > 1)
    assert [line["msg"] for line in FIXED] == regressions(site)

    assert [] == trial.violations
    assert 0 == trial.repeats["restored"][1]


def test_a_rule_that_changes_while_no_node_evaluates_reports_the_matches_of_each_query(site):
    """Each query gets the records of its own time, and no others."""
    processes = [process for host in site.running.values() for process in host.descendants()]
    stopped = [process for process in processes if "messages" in process.cmdline()]
    assert len(NUMBERS) == len(stopped)
    for process in stopped:
        process.suspend()
    for turn, word in enumerate(words := ("boom", "bang")):
        site.call("PUT", "/v1/alerts/changed", {"query": word, "notify": ["ops"]}, [1])
        site.call("POST", "/v1/messages", [{"msg": f"{text} {turn}"} for text in words], [1])
    for process in stopped:
        process.resume()

    def texts():
        return {line["msg"] for _, notification in site.received("changed") for line in notification["lines"]}

    eventually(lambda: "bang 1" in texts())
    eventually(lambda: len(texts()) > 1)
    assert {"boom 0", "bang 1"} == texts()
