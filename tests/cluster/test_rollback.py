"""A single host goes from the previous release to this one, and back. It has no peer to copy its data from.

Each release stores one of everything, with default settings but small segments, and the next one must show the same.
If this test fails after a change of a format, put that change behind a new setting or request. Add each new kind of
data to `store` and `stored`.
"""

import json
import shutil
from collections import Counter

import pytest
import urllib3

from common.cluster.host_roster import https_url
from common.data_folder import set_aside_old_data
from common.protocol.status_diagnosis import DOWN_HOST_FIELD, HOST_DOWN, SIDE_FIELD
from common.security.join_codes import HostTerms, content_digest
from common.security.tokens import digest_of
from nodes.storage.db import metadata_tables, schema
from scripts.client import Client
from scripts.installer.host.default_alert_rules import RULES as SETUP_RULES
from scripts.installer.invitation_codes import parse_code
from scripts.installer.join_requests import Inviter
from scripts.installer.migrations.alert_rule_updates import settings_of
from scripts.installer.migrations.earlier_alert_rules import RULES_OF_0_8
from scripts.launcher.background_processes import ROOT
from scripts.machine.files_programs_systemd import SetupError
from tests.support.cluster.release_host import Host
from tests.support.history import WAIT_S, wait_until
from tests.support.nodes.runs import divided_sets
from tests.support.receiver import Receiver
from tests.support.versions import PREVIOUS, RELEASES, checkout_of

pytestmark = pytest.mark.needs("git")

PACKED_ERASURES = 10_100  # a journal packs its erasures from 10,000 on
KEPT = 1_500  # messages of each release; they make a large segment, with a run for each host
FLAGS_OF_0_10 = {"per_kind": True, "regressions": True, "skip_ignored": True}  # Later releases always do all three.
RULES = {
    "any": {"query": "event=paged", "cooldown": "0s", "severity": "critical", "labels": {"team": "db"}},
    "muted": {"query": "event=paged", "cooldown": "0s"},
    "muted-group": {"query": "event=paged", "cooldown": "0s", "by": "host"},
    "above": {"query": "level>=error", "by": "@host", "above": 100_000, "window": "1h", "every": "1m"},
    "absent": {"query": "event=paged", "by": "host", "absent": "1d"},
    "lasting": {"query": "client=10.0.0.0/8", "above": 100_000, "window": "1h", "for": "5m", "delay": "1m"},
    "new": {"query": "event=crashed", "new": "30d"},
    "by-type": {"query": "@error(type) = KeyError", "new": "30d"},
    "digest": {"query": "event=crashed", "changes": "08:00", "tz": "Europe/Berlin"},
    "computed": {"query": "event=paged | stats count() as n by host", "window": "2s"},
    "derived": {"query": "@record(status) >= 500", "by": "@record(environment)", "above": 100_000, "window": "1h"},
    "heartbeat": {"query": "event=paged", "by": "@host", "absent": "1d", "skip_down_hosts": True},
    "health": {"status": "1h"},
    "number": {"query": "2002"},
}
MARKS = {  # by kind
    "no mta": {"state": "ignored", "environment": "staging"},
    "timed out": {"state": "resolved", "next_release": True},
    "job <*> is stuck": {"state": "ignored", "except": ["job mail is stuck"]},
    "disk full": {"state": "ignored", "only": {"route": "/staging"}},
    "no paper": {"state": "ignored", "until_surge": True},
}
CORRECTED = (  # Release 0.10.0 takes the code that Prisma generates for the application.
    "TypeError: closed\n    at handleRequest (/srv/generated/prisma/runtime/library.js:1:2)\n"
    "    at placeOrder (/srv/orders.js:3:4)"
)
READS = (
    ("/v1/messages", {"q": "needle"}),
    ("/v1/messages", {"q": "order=1234 client=10.0.0.0/8"}),
    ("/v1/messages", {"topic": "audit"}),
    ("/v1/counts", {"step": "all", "by": "@level"}),
    ("/v1/counts", {"step": "all", "q": "host=web-3", "of": "order"}),
    ("/v1/counts", {"step": "all", "q": "doomed"}),
    ("/v1/erasures", {}),
    ("/v1/searches", {}),
    ("/v1/tokens", {}),
    ("/v1/dsn-keys", {}),
    ("/v1/marks", {}),
    ("/v1/notes", {}),
    ("/v1/messages", {"q": "sentry.event_id=*"}),
)
# This program runs in the previous release. Like its `threefold invite`, which needs systemd, it stores two
# invitations and prints their codes. The one for a collector is already bound to the machine with the given key.
INVITE_IN_PREVIOUS = """
import sys, time
from pathlib import Path
from common.cluster.host_roster import https_address
from common.security.certificate_authority import read_authority
from common.security.join_codes import HostTerms, Invitation, InvitationStore, content_digest
from scripts.installer.invitation_codes import InvitationCode

secrets, data, address, machine = sys.argv[1:]
store, now_s = InvitationStore(Path(data)), time.time()
inviter = https_address(address), read_authority(Path(secrets)).fingerprint
files = {"/etc/threefold/config.toml": "[topics.audit]"}
terms = HostTerms(
    engine="embedded", has_open_map=False, destinations={"ops": "webhook"}, added_rules=["digest"],
    archive_folder="", backup_folder="/backups", is_backup_mounted=True,
)
secret = store.add(Invitation("host", now_s + 3600, terms, files), now_s)
print(InvitationCode("host", *inviter, secret, content_digest(terms, files)).text())
secret = store.add(Invitation("collector", now_s + 3600), now_s)
store.bind(secret, "collector", machine)
print(InvitationCode("collector", *inviter, secret).text())
"""


@pytest.fixture
def host(tmp_path):
    with Receiver() as receiver:
        made = Host(tmp_path, receiver)
        yield made
        if made.running:
            made.running.kill()


def test_a_single_host_rolls_back_with_all_that_this_release_has_stored(host, tmp_path):
    """That includes packed erasures and runs. Mutes hold throughout, and what they held back is reported later."""
    previous = checkout_of(PREVIOUS, tmp_path)

    host.start(previous, "previous")
    store(host, "old", erasures=10)
    switch(host, ROOT, "upgraded", labels=["old"], moves_to=tmp_path / "moved")

    store(host, "new", erasures=PACKED_ERASURES)
    with host.journal() as journal:
        assert schema.ERASURE_PAGES in metadata_tables.meta(journal)
    assert divided_sets(file.name for file in host.data.glob("*.segments/*"))
    switch(host, previous, "rolled-back", labels=["old", "new"])

    before = [complete(host, *read) for read in READS]
    host.run("cluster", "compact", "--data", host.data)  # the previous release can also rewrite the new files
    assert before == [complete(host, *read) for read in READS]
    for label, matches in (("old", 4), ("new", 2)):
        assert [] == host.notifications(f"{label}-muted") + host.notifications(f"{label}-muted-group")
        host.call("POST", f"/v1/alerts/{label}-muted/mute", {"for": "0s"})
        wait_until(lambda: host.reported(f"{label}-muted") == host.reported(f"{label}-any") >= matches)  # noqa: B023


@pytest.mark.parametrize(("release", "index_version"), [("0.9.0", 4), ("0.10.0", 5)])
def test_the_marks_and_the_counts_of_kinds_of_a_release_open_whole(host, tmp_path, release, index_version):
    """Errors has the same rows before and after this release has compacted the log."""
    lines = {"no mta": 300, "disk full": 200, "the card was declined": 100}

    def errors():
        """The number of lines of each kind, and the number of kinds that marks hide."""
        every_kind = host.call("GET", "/v1/patterns", by="kind")["patterns"]
        hidden = host.call("GET", "/v1/patterns", by="kind", marks="open")["hidden"]
        return {row["pattern"]: row["messages"] for row in every_kind}, hidden

    def index_versions():
        with host.journal() as journal:
            return {version for (version,) in journal.execute("SELECT has_index FROM segment_states")}

    host.start(checkout_of(RELEASES[release], tmp_path), "first")
    fields = {"service": "shop", "level": "error"}
    host.call("POST", "/v1/messages", [{"msg": text, "fields": fields} for text in Counter(lines).elements()])
    for kind, state in {"no mta": "ignored", "disk full": "resolved"}.items():
        host.call("POST", "/v1/marks?topic=default", {"kind": kind, "service": "shop", "state": state})
    marks = host.call("GET", "/v1/marks")["marks"]
    host.run("cluster", "compact", "--data", host.data)
    assert index_version in index_versions()
    assert (lines, 2) == errors()

    assert 0 == host.running.stop()
    host.start(ROOT, "upgraded")
    for earlier, upgraded in zip(marks, host.call("GET", "/v1/marks")["marks"], strict=True):
        assert earlier.items() <= upgraded.items()
    assert (lines, 2) == errors()
    host.run("cluster", "compact", "--data", host.data)
    assert {schema.INDEX_VERSION} == index_versions()
    assert (lines, 2) == errors()


def test_the_marks_known_kinds_and_bare_numbers_of_0_10_keep_their_meaning(host, tmp_path):
    """Only the mark of a corrected kind hides less, the status names the rule on it, and only a new error is new."""

    def java(error, *frames):
        return "\n\tat ".join([error, *(f"{name}.run({name.rpartition('.')[2]}.java:3)" for name in frames)])

    def timeout(helper, caller):
        return java("java.net.SocketTimeoutException: Read timed out", "java.net.Socket", helper, caller)

    lines = {
        "ignored": [timeout("shop.Http", "shop.Tax"), timeout("shop.Http", "shop.Bank")],
        "corrected": [CORRECTED],
        "open": [timeout("shop.Rpc", "shop.Mail"), timeout("shop.Rpc", "shop.Stock")],
    }

    def log(by_service):
        for service, texts in by_service.items():
            fields = {"service": service, "level": "error"}
            host.call("POST", "/v1/messages", [{"msg": text, "fields": fields} for text in texts])

    def open_rows():
        rows = host.call("GET", "/v1/patterns", by="kind", marks="open")["patterns"]
        return {service: [row["kind"] for row in rows if row["sources"][0]["service"] == service] for service in lines}

    def expect_only_new(word):
        before = len(host.notifications("new"))
        log({word: [f"the {word} disk has failed"]})
        wait_until(lambda: any(f"the {word} disk" in json.dumps(each) for each in host.notifications("new")))
        assert before + 1 == len(host.notifications("new"))

    def save_number(name):
        host.call("PUT", f"/v1/alerts/{name}", {"query": "2002", "cooldown": "0s", "notify": "ops"})
        host.call("PUT", f"/v1/searches/{name}", {"query": "2002"})

    host.start(checkout_of(RELEASES["0.10.0"], tmp_path), "first")
    save_number("quoted")
    log(lines)
    kinds = {service: kind for service, (kind,) in open_rows().items()}
    for service in ("ignored", "corrected"):
        host.call("POST", "/v1/marks?topic=default", {"kind": kinds[service], "service": service, "state": "ignored"})
        rule = {"query": f"@record(kind) = {json.dumps(kinds[service])}", "above": 1_000, "window": "1h"}
        host.call("PUT", f"/v1/alerts/on-{service}", rule | {"notify": ["ops"]})
    rule = {"query": "level>=error", "new": "30d", "cooldown": "0s", "notify": ["ops"]}
    host.call("PUT", "/v1/alerts/new", rule | FLAGS_OF_0_10)
    expect_only_new("first")
    assert 0 == host.running.stop()

    host.start(ROOT, "upgraded")
    log(lines)
    expect_only_new("second")
    listed = {mark["service"]: mark.get("matches_nothing") for mark in host.call("GET", "/v1/marks")["marks"]}
    assert {"ignored": None, "corrected": True} == listed
    assert {"ignored": 0, "corrected": 1, "open": 2} == {service: len(of) for service, of in open_rows().items()}
    wait_until(lambda: "in the rule on-corrected:" in str(host.call("GET", "/v1/cluster")["warnings"]))

    save_number("bare")
    for kind in ("alerts", "searches"):
        assert '"2002"' == host.call("GET", f"/v1/{kind}/quoted")["query"]
        assert "2002" == host.call("GET", f"/v1/{kind}/bare")["query"]
    host.call("POST", "/v1/messages", [{"msg": "job 42002"}, {"msg": "job 2002"}])
    wait_until(lambda: host.reported("quoted") >= 2 and host.reported("bare"))
    assert 2 == host.reported("quoted")
    assert 1 == host.reported("bare")


def test_no_mark_hides_more_and_no_known_error_is_new_when_kinds_gain_and_lose_the_programs_own_words(host, tmp_path):
    """Each service has another exception. The log loses the lines of two, so that only the rule remembers them."""
    previous = checkout_of(RELEASES["0.11.0"], tmp_path)
    widget, card = "cannot load the widget: ", "cannot connect to https://bank.example: "

    def log(*services):
        for service in services:
            texts = [f"{words}{service.title()}Error: no reply" for words in ("", widget, card)]
            fields = {"service": service, "level": "error"}
            texts = texts[1:] if service.startswith("lost") else texts
            host.call("POST", "/v1/messages", [{"msg": text, "fields": fields} for text in texts])

    def ignore(service, details=""):
        mark = {"kind": f"{service.title()}Error - no reply{details}", "service": service, "state": "ignored"}
        host.call("POST", "/v1/marks?topic=default", mark)

    def open_lines(service):
        rows = host.call("GET", "/v1/patterns", q=f"@service={service}", by="kind", marks="open")["patterns"]
        return [row["messages"] for row in rows]

    def lose(service):
        query = {"query": f"@service={service}"}
        host.call("POST", "/v1/erasures", query | {"confirm": host.call("POST", "/v1/erasures", query)["confirmation"]})

    def reported_until(word):
        """Return the kinds that were reported since the last call, apart from two new errors that this call logs."""
        texts = {word, f"no {word}"}  # The second is reported after all that was reported together with the first.
        for text in texts:
            host.call("POST", "/v1/messages", {"msg": text, "fields": {"level": "error"}})
            wait_until(lambda: any(text == sent["values"]["record_kind"] for sent in host.notifications("new")))  # noqa: B023
        kinds = {sent["values"]["record_kind"] for sent in host.notifications("new") if sent["id"] not in seen_ids}
        seen_ids.update(sent["id"] for sent in host.notifications("new"))
        return kinds - texts

    seen_ids = set()
    host.start(previous, "previous")
    log("old", "bare", "widget", "lostbefore")
    ignore("old")
    host.call("PUT", "/v1/alerts/new", {"query": "level>=error", "new": "30d", "cooldown": "0s", "notify": ["ops"]})
    assert set() == reported_until("printer")
    lose("lostbefore")
    assert 0 == host.running.stop()

    host.start(ROOT, "upgraded")
    log("old", "bare", "widget", "lostbefore", "lostafter")
    new_kinds = reported_until("scanner")
    assert 2 == len(new_kinds)
    assert all(kind.startswith("LostafterError") for kind in new_kinds)
    lose("lostafter")
    ignore("bare")
    ignore("widget", "; Logged as: cannot load the widget")
    assert [[], [2, 2], [2, 2]] == [open_lines(service) for service in ("old", "bare", "widget")]
    assert 0 == host.running.stop()

    host.start(previous, "rolled-back")
    assert [[], [6], [6]] == [open_lines(service) for service in ("old", "bare", "widget")]
    log("old", "bare", "widget", "lostbefore", "lostafter")
    assert set() == reported_until("plotter")


def test_the_ca_and_the_open_invitations_of_the_previous_release_stay_valid(host, tmp_path):
    """Its codes admit a machine after the upgrade, except for a code that another machine had already used."""
    first_key, second_key = "a" * 32, "b" * 32  # Each machine draws such a key.
    previous = checkout_of(PREVIOUS, tmp_path)
    config = tmp_path / "config.toml"
    config.write_text(config.read_text().replace("[facade]", "[facade]\ncluster_https = true"))
    ca_pem = host.run_python(previous, "-m", "scripts.cli", "keys", "ca", tmp_path / "secrets")
    host.start(previous, "previous")
    codes = host.run_python(
        previous, "-c", INVITE_IN_PREVIOUS, tmp_path / "secrets", host.data, host.address, first_key
    )
    host_code, collector_code = map(parse_code, codes.split())
    collector_grant = Inviter(collector_code, first_key).redeem()

    assert 0 == host.running.stop()
    host.start(ROOT, "upgraded")
    new_host = Inviter(host_code, second_key)
    assert ca_pem == new_host.ca_pem
    terms = HostTerms(**new_host.check()["terms"])
    assert host_code.content_digest == content_digest(terms, new_host.redeem()["files"])

    assert collector_grant == Inviter(collector_code, first_key).redeem()
    with pytest.raises(SetupError, match="another machine has used the code"):
        Inviter(collector_code, second_key).redeem()
    ca_file = str(tmp_path / "secrets/cluster-ca.pem")
    with Client(https_url(host.address), collector_grant["token"], ca_file=ca_file) as collector:
        collector.send("collected")
    assert 1 == len(host.call("GET", "/v1/messages", q="collected")["messages"])


def test_marks_outlive_a_rollback_and_a_restore_and_each_regression_is_reported_once(host, tmp_path):
    """One error comes back before the rollback, one while the previous release runs, and one after the restore.

    The previous release makes the backup. A DSN key that is revoked after that stays revoked.
    """
    previous = checkout_of(PREVIOUS, tmp_path)
    kinds = ["disk full", "the card was declined", "timed out: no reply"]

    def fail(*texts):
        host.call("POST", "/v1/messages", [{"msg": text, "fields": {"service": "shop"}} for text in texts])

    def reported():
        return [sent["values"]["record_kind"] for sent in host.notifications("back") if sent["occasion"] == "firing"]

    def is_delivered():
        """A stop waits only briefly for the receiver's response. Without it, the next start repeats the delivery."""
        notifications = host.call("GET", "/v1/alerts/back")["history"]
        return {"delivered"} == {delivery["state"] for sent in notifications for delivery in sent["deliveries"]}

    host.start(ROOT, "new")
    fail("no mta", *kinds)
    rule = {"query": "service=shop", "new": "1h", "notify": "ops"}
    host.call("PUT", "/v1/alerts/back", rule)
    for kind, state in {"no mta": "ignored", **dict.fromkeys(kinds, "resolved")}.items():
        host.call("POST", "/v1/marks?topic=default", {"kind": kind, "service": "shop", "state": state})
    marks = host.call("GET", "/v1/marks")
    notes = host.call("POST", "/v1/notes?topic=default", {"kind": kinds[2], "service": "shop", "text": "mine"})
    for name in ("kept", "revoked"):
        add_dsn_key(host, name)
    declined = decline_spans(host)
    gap_report = {"collector": "a" * 32, "folder": "/srv/state", "gap": {"from_s": 1, "until_s": 2}}
    host.call("POST", "/v1/collect", {"key": "b" * 32, "chunks": [], "check": {"report": gap_report}})
    fail(kinds[0])
    wait_until(lambda: reported() and is_delivered() and host.journal_lines_with("_declined"))

    assert 0 == host.running.stop()
    host.start(previous, "rolled-back")
    assert declined == host.call("GET", "/v1/sources")["declined"]
    fail(kinds[1], "unheard of")
    wait_until(lambda: {kinds[1], "unheard of"} <= set(reported()) and is_delivered())
    host.run("cluster", "compact", "--data", host.data)
    assert 0 == host.running.stop()
    host.run_python(previous, "-m", "scripts.cli", "backup", tmp_path / "backup", "--data", host.data)
    host.start(ROOT, "upgraded")
    assert marks == host.call("GET", "/v1/marks")
    assert notes == host.call("GET", "/v1/notes")
    host.call("DELETE", "/v1/dsn-keys/revoked")

    assert 0 == host.running.stop()
    assert 3 == sum(len(request.notifications) for request in host.receiver.requests)
    host.run("restore", tmp_path / "backup", "--replace", "--data", host.data)
    host.start(ROOT, "restored")
    assert marks == host.call("GET", "/v1/marks")
    assert 2 == host.call("GET", "/v1/patterns", by="kind", marks="open")["hidden"]
    fail("no mta", *kinds)
    wait_until(lambda: kinds[2] in reported())
    assert sorted([*kinds, "unheard of"]) == sorted(reported())
    assert notes == host.call("GET", "/v1/notes")
    assert declined == host.call("GET", "/v1/sources")["declined"]
    wait_until(lambda: "--refill --state /srv/state" in " ".join(host.call("GET", "/v1/cluster")["warnings"]))
    assert 200 == send_event(host, "kept")
    assert 401 == send_event(host, "revoked")


def test_the_update_of_a_rule_of_setup_keeps_its_memory_and_its_mutes(host, tmp_path):
    """Release 0.10.0 still runs the rule in the form that the setup of 0.8.0 gave it."""

    def fail(text, environment, service="shop"):
        fields = {"level": "error", "service": service, "env": environment}
        return host.call("POST", "/v1/messages", [{"msg": text, "fields": fields}])["results"][0]["id"]

    def reported():
        """A notification from before the update has no environment."""
        notifications = host.notifications("new-errors")
        return [(sent["values"]["record_kind"], sent["group"].get("@record(environment)")) for sent in notifications]

    previous, current = settings_of(*RULES_OF_0_8["new-errors"]), settings_of(SETUP_RULES["new-errors"], "")
    host.start(checkout_of(RELEASES["0.10.0"], tmp_path), "old")
    host.call("PUT", "/v1/alerts/new-errors", previous | FLAGS_OF_0_10 | {"notify": "ops"})
    erased = fail("checksum mismatch", "production")
    fail("the relay has refused it", "staging")
    wait_until(lambda: len(reported()) == 2)
    host.call("DELETE", f"/v1/messages/{erased}")
    host.call("POST", "/v1/alerts/new-errors/mute", {"for": "2h", "group": {"@service": "mail"}})
    assert 0 == host.running.stop()

    host.start(ROOT, "upgraded")
    fail("just before", "production")
    host.call("PUT", "/v1/alerts/new-errors", current | {"notify": "ops"})
    fail("checksum mismatch", "production")
    fail("the spool is locked", "production", "mail")
    for environment in ("staging", "production"):
        fail("the relay has refused it", environment)
    wait_until(lambda: len(reported()) >= 4)
    assert 0 == host.running.stop()
    assert [("just before", None), ("the relay has refused it", "production")] == reported()[2:]


def test_the_rules_for_the_status_and_for_failed_requests_still_notify_after_a_rollback(host, tmp_path):
    """A problem that this release has reported is not reported again."""
    failed_requests = settings_of(SETUP_RULES["failed-requests"], "") | {"window": "4s", "every": "2s"}
    host.start(ROOT, "new")
    host.call("PUT", "/v1/alerts/health", {"status": "10s", "notify": "ops"})
    host.call("PUT", "/v1/alerts/failed-requests", failed_requests | {"notify": "ops"})
    set_aside_old_data.make(host.data, "repair")
    wait_until(lambda: host.notifications("health"))
    assert 0 == host.running.stop()

    host.start(checkout_of(PREVIOUS, tmp_path), "rolled-back")
    host.call("POST", "/v1/messages", [{"msg": "GET /", "fields": {"service": "shop", "status": 502}}] * 5)
    wait_until(lambda: host.notifications("failed-requests"))
    shutil.rmtree(host.data / "set-aside")
    wait_until(lambda: len(host.notifications("health")) > 1)
    assert ["firing", "resolved"] == [sent["occasion"] for sent in host.notifications("health")]


def test_a_firing_that_a_split_has_caused_stays_withheld_after_a_rollback(host, tmp_path):
    """The stored deliveries have fields such as `is_refuted`. The previous release sends those that still wait."""

    def report_as_down(address, **fields):
        host.call("POST", "/v1/messages", {"msg": HOST_DOWN, "fields": {DOWN_HOST_FIELD: address, **fields}})

    def reported():
        """The hosts that the receiver was told about, each with the occasion."""
        accepted = [request for request in host.receiver.requests[:] if request.status == 200]
        notifications = [sent for request in accepted for sent in request.notifications]
        return {(sent["group"][DOWN_HOST_FIELD], sent["occasion"]) for sent in notifications}

    host.start(ROOT, "new")
    rule = {"query": f'"{HOST_DOWN}"', "above": 0, "window": "2s", "by": DOWN_HOST_FIELD, "notify": "ops"}
    host.call("PUT", "/v1/alerts/hosts", rule)

    # A host that is cut off reports "healthy" as down, although that serves on a larger side.
    host.call("POST", "/v1/messages", {"msg": "a host is missing", "fields": {SIDE_FIELD: "healthy,other"}})
    report_as_down("healthy", **{SIDE_FIELD: "cut-off"})
    wait_until(lambda: host.journal_lines_with("is_refuted"))

    # Nothing refutes this report, but its delivery fails.
    host.receiver.status = 503
    report_as_down("dead")
    wait_until(lambda: host.journal_lines_with("may_have_arrived"))
    assert 0 == host.running.stop()

    host.receiver.status = 200
    host.start(checkout_of(PREVIOUS, tmp_path), "rolled-back")
    wait_until(lambda: ("dead", "resolved") in reported())
    assert {"dead"} == {address for address, _occasion in reported()}
    assert '"level":"error"' not in host.running.log.read_text()


def store(host, label, *, erasures):
    """Store every kind of data, under names that begin with a label."""
    for kind, rule in RULES.items():
        host.call("PUT", f"/v1/alerts/{label}-{kind}", rule | {"notify": ["ops"]})
    host.call("POST", f"/v1/alerts/{label}-muted/mute", {"for": "2h"})
    host.call("POST", f"/v1/alerts/{label}-muted-group/mute", {"for": "2h", "group": {"host": "db"}})
    host.call("POST", f"/v1/alerts/{label}-absent/retire", {"group": {"host": "gone"}})
    page(host, [label])

    host.call("PUT", f"/v1/searches/{label}", {"query": "level>=error 2002"})
    for name in (f"{label}-valid", f"{label}-revoked"):
        host.call("PUT", f"/v1/tokens/{name}", {"scopes": ["edit"], "topics": ["audit"], "sha256": digest_of(name)})
    host.call("DELETE", f"/v1/tokens/{label}-revoked")
    host.call("PUT", f"/v1/tokens/{label}-reader", {"scopes": ["read"], "sha256": digest_of(f"{label}-reader")})
    signed_in = host.request("POST", "/v1/session", {"token": f"{label}-reader"})
    (host.folder / f"{label}.cookie").write_text(signed_in.headers["Set-Cookie"].partition(";")[0])
    assert 200 == status_with_cookie(host, label, "GET", "/v1/messages")
    status_with_cookie(host, label, "DELETE", "/v1/session")

    for name in (f"{label}-valid", f"{label}-revoked"):
        add_dsn_key(host, name)
        assert 200 == send_event(host, name)
    host.call("DELETE", f"/v1/dsn-keys/{label}-revoked")

    texts = "no mta", "timed out", "job mail is stuck", "job sync is stuck", "disk full", "no paper"
    environments = "staging", "production"
    fields = [{"service": label, "env": name, "route": f"/{name}", "release": "1.0.0"} for name in environments]
    host.call("POST", "/v1/messages", [{"msg": text, "fields": some} for text in texts for some in fields])
    for kind, mark in MARKS.items():
        host.call("POST", "/v1/marks?topic=default", {"kind": kind, "service": label, **mark})
    host.call("POST", "/v1/notes?topic=default", {"kind": "no mta", "service": label, "text": "mine"})

    # The segments have these, and an index.
    for start in range(0, KEPT + erasures, 1_000):
        numbers = range(start, min(start + 1_000, KEPT + erasures))
        host.call("POST", "/v1/messages", [record(label, number) for number in numbers])
    host.call("POST", "/v1/messages?topic=audit", {"msg": f"{label} audited"})
    preview = host.call("POST", "/v1/erasures", {"query": "doomed"})
    assert erasures == preview["messages"]
    host.request("POST", "/v1/erasures", {"query": "doomed", "confirm": preview["confirmation"]})
    wait_until(lambda: not host.call("GET", "/v1/messages", q="doomed")["messages"])
    host.run("cluster", "compact", "--data", host.data)

    # The journal has these: a block, rows with keys, and an erasure whose message is still in a segment.
    host.call("POST", "/v1/messages", [record(label, number) for number in range(300)])
    post_keyed(host, label)
    host.call("DELETE", f"/v1/messages/{host.call('GET', '/v1/messages', q=f'{label} order=7')['messages'][0]['id']}")
    wait_until(lambda: any(sent["occasion"] == "resolved" for sent in host.notifications(f"{label}-computed")))


def record(label, number):
    if number >= KEPT:
        return {"msg": "doomed"}
    word = "needle" if number % 1_000 == 7 else "hay"
    fields = {"host": f"web-{number % 7}", "order": number, "client": f"10.0.0.{number % 200}"}
    return {"msg": f"{label} {word} {number}", "fields": fields | {"level": "error" if number % 9 else "info"}}


def decline_spans(host):
    """Send two spans, which are only counted, and return the counts of declined items."""
    host.call("POST", "/v1/traces", {"resourceSpans": [{"scopeSpans": [{"spans": [{}, {}]}]}]})
    declined = host.call("GET", "/v1/sources")["declined"]
    assert [2] == [items["count"] for items in declined]
    return declined


def add_dsn_key(host, name):
    host.call("PUT", f"/v1/dsn-keys/{name}", {"service": "sdk", "sha256": digest_of(digest_of(name)[:32])})


def send_event(host, name):
    """Send an event with the DSN key of that name, and return the status. It is the same event each time."""
    key = digest_of(name)[:32]
    project = next(listed["project"] for listed in host.call("GET", "/v1/dsn-keys")["keys"] if listed["name"] == name)
    event = {"event_id": key, "message": f"sent by {name}"}
    return host.request("POST", f"/api/{project}/store/?sentry_key={key}", event).status


def status_with_cookie(host, label, method, path):
    headers = {"Cookie": (host.folder / f"{label}.cookie").read_text()}
    return urllib3.request(method, f"http://{host.address}{path}", headers=headers, timeout=WAIT_S).status


def post_keyed(host, label):
    """Returns the id that the message has got at its first post."""
    records = [{"msg": f"{label} keyed", "key": label}]
    return host.call("POST", "/v1/messages?msg_field=msg&key_field=key&results=all", records)["results"][0]["id"]


def page(host, labels):
    """Post a match of the rules, and wait until those that are not muted have reported it."""
    before = {label: host.reported(f"{label}-any") for label in labels}
    host.call("POST", "/v1/messages", {"msg": "page", "fields": {"event": "paged", "host": "db"}})
    wait_until(lambda: all(host.reported(f"{label}-any") > count for label, count in before.items()))


def stored(host, labels):
    """What users see of all that `store` has stored."""
    seen = {f"{path} {query}": complete(host, path, query) for path, query in READS}
    for note in seen["/v1/notes {}"]["notes"]:
        note.pop("etag", None)  # It is not stored, and the previous release does not show it.
    for label in labels:
        seen[f"{label} key"] = post_keyed(host, label)
        shared = {"query": "failed", "topic": "audit", "notify": "ops"}  # Storing it needs the scope `edit`.
        assert host.request("PUT", "/v1/alerts/shared", shared, token=f"{label}-valid").status < 300
        assert 400 == host.request("GET", "/v1/messages", token=f"{label}-valid", topic="default").status
        assert 401 == host.request("GET", "/v1/topics", token=f"{label}-revoked").status
        assert 200 == host.request("GET", "/v1/topics", token=f"{label}-reader").status
        assert 401 == status_with_cookie(host, label, "GET", "/v1/messages"), "the sign-out is lost"
        assert 200 == send_event(host, f"{label}-valid")
        assert 401 == send_event(host, f"{label}-revoked")
        rows = host.call("GET", "/v1/patterns", q=f"@service={label}", by="kind", marks="open")["patterns"]
        assert {"no mta": 1, "job mail is stuck": 2, "disk full": 1} == {row["kind"]: row["messages"] for row in rows}
        for kind, rule in RULES.items():
            path = f"/v1/alerts/{label}-{kind}"
            assert "unchanged" == host.call("PUT", path, rule | {"notify": ["ops"]})["change"], path
            shown = wait_until(lambda: evaluated(host, path))  # noqa: B023
            names = (*rule, "state", "muted_until", "muted_groups", "retired_groups")
            seen[path] = {name: shown.get(name) for name in names}
        assert host.call("GET", f"/v1/alerts/{label}-computed")["last_fired"], "its progress is lost"
    seen["cluster"] = host.call("GET", "/v1/cluster")["cluster_id"]
    return seen


def evaluated(host, path):
    shown = host.call("GET", path)
    return shown["state"] not in ("unknown", "firing") and shown


def complete(host, path, query):
    """The content of a response. A scan that has run out of time is repeated."""

    def attempt():
        document = host.call("GET", path, **query)
        return not document.get("next") and document

    document = wait_until(attempt)
    if "messages" in document:
        return [(message["id"], message["msg"], message.get("fields")) for message in document["messages"]]
    return document.get("counts", document)


def switch(host, checkout, name, *, labels, moves_to=None):
    """Restart with another release, perhaps in a moved folder. It must show the same data, and find nothing damaged."""
    before = stored(host, labels)
    assert 0 == host.running.stop()
    if moves_to:
        host.data = host.data.rename(moves_to)
        host.run("repair", "--dry-run", "--data", host.data)
        host.run("backup", host.folder / "backup", "--data", host.data)
    host.start(checkout, name)

    assert before == stored(host, labels)
    host.run("cluster", "verify", "--data", host.data)
    status = host.call("GET", "/v1/cluster")
    assert status["logging_nodes"][0]["segments"]
    assert "damaged" not in str(status["warnings"])
    assert '"level":"error"' not in host.running.log.read_text()
    page(host, labels)
