"""Stores the rules, saved searches, tokens, DSN keys, marks and notes of a release, and checks them in later ones."""

import contextlib
import copy
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import urllib3

from common.security.tokens import digest_of
from tests.support.history import WAIT_S, wait_until
from tests.support.versions import RELEASES

NEW_ERRORS = {"query": "service=shop level>=error", "new": "30d", "by": ["@service"]}
RULES = {  # by the first release that has them
    "0.3.0": {
        "any": {"query": "event=paged", "by": ["host"], "cooldown": "0s"},
        "muted": {"query": "event=paged", "cooldown": "0s"},
        "above": {"query": "event=paged", "above": 1, "window": "1d"},
        "absent": {"query": "event=paged", "by": ["host"], "absent": "1d"},
        "silence": {"query": "event=paged", "absent": "2s"},  # It fires before the upgrade, and is resolved after it.
    },
    "0.4.0": {
        "labelled": {"query": "took>1s @service=db", "by": ["@host"], "severity": "critical", "labels": {"team": "db"}},
        "sliding": {"query": "event=paged", "above": 1, "window": "1h", "every": "1m", "remind": "4h"},
        "computed": {"query": "event=paged | stats count() as n by host", "window": "2s"},
    },
    "0.5.0": {
        "network": {"query": "client=10.0.0.0/8"},
        "lasting": {"query": "client=10.0.0.0/8 | stats count() as n", "window": "5m", "for": "10m", "delay": "1m"},
        "new": NEW_ERRORS,
    },
    "0.6.0": {"per-frame": NEW_ERRORS | {"per_frame": True}},
    "0.7.0": {
        "per-kind": NEW_ERRORS | {"per_kind": True},
        "digest": {"query": "service=shop", "changes": "08:00", "tz": "Europe/Berlin"},
    },
    "0.8.0": {"regressions": NEW_ERRORS | {"per_kind": True, "regressions": True, "title": "An error of the shop"}},
    "0.9.0": {
        "derived": {"query": "@record(status) = 503", "by": ["@record(environment)"]},
        "not-ignored": NEW_ERRORS | {"per_kind": True, "skip_ignored": True},
        "heartbeat": {"query": "event=paged", "by": ["@host"], "absent": "1d", "skip_down_hosts": True},
        "health": {"status": "1h"},
    },
}
FLAGS = ("per_kind", "per_frame", "regressions", "skip_ignored")  # They have no effect in 0.11.0, and are gone since.
DSN_KEYS = {"valid": "1" * 32, "revoked": "2" * 32}
LIMITED_MARKS = (  # on the error that stays open, because it has neither this route nor this service
    {"service": "shop", "only": {"route": "/cart"}},
    {"service": "mail", "until_surge": True},
)
OPEN_KIND = "ValueError at price.py:price: negative"
PAGE = {"event": "paged", "service": "db", "took": "1.5s", "client": "10.1.2.3", "status": 503}
PAGED = {"any", "above", "labelled", "sliding", "computed", "network", "derived"}  # the rules that report two PAGEs
SEARCH = {"query": "level>=error", "view": {"by": "host"}, "pinned": True}
TRACE = 'Traceback (most recent call last):\n  File "/app/{0}.py", line 3, in {0}\n    run()\n{1}'
KNOWN_ERRORS = (
    {"exception.type": "Error", "exception.message": "the bank is down"},  # 0.10.0 corrected its kind, `Error`.
    {"exception.stacktrace": TRACE.format("total", "ZeroDivisionError: division by zero")},
    {"exception.stacktrace": TRACE.format("price", "ValueError: the price is negative")},
)
UNKNOWN_ERROR = {"exception.stacktrace": TRACE.format("ship", "TimeoutError: the carrier is silent")}


class StoredObjects:
    """What a release stores beside messages. The constructor configures its cluster, which must not run yet."""

    def __init__(self, release, shipper, receiver):
        self._shipper, self._cluster, self._receiver = shipper, shipper.cluster, receiver
        self._releases = list(RELEASES)[: list(RELEASES).index(release) + 1]
        self._rules = {name: rule for first in self._releases for name, rule in RULES.get(first, {}).items()}
        self._rules_for_kinds = [name for name, rule in self._rules.items() if "new" in rule]
        self._marks, self._notes, self._dsn_keys = [], [], []
        self._earlier_notifications = set()
        self._unknown_id = self._upgraded_rules = None
        self._scope = "edit" if "0.9.0" in self._releases else "read"  # of the tokens in the log

        settings = '[security]\ntokens = "tokens.toml"\n'
        if self._rules:
            settings += f'[notify.ops]\nkind = "webhook"\nurl = "{receiver.url}"\n'
        self._cluster.path.write_text(self._cluster.path.read_text() + settings)
        command = [sys.executable, "-m", "scripts.cli", "tokens", "add", "admin", "--config", self._cluster.path]
        scopes = ["--scope", "admin", "--scope", "read", "--scope", "write"]
        checkout = self._cluster.checkouts["cli"]
        self._cluster.token = subprocess.check_output([*command, *scopes], cwd=checkout, text=True).strip()

    @contextlib.contextmanager
    def storing(self):
        """Store one of everything, and errors that the rules report. What takes seconds goes on during the block."""
        for name, rule in self._rules.items():
            self._call("PUT", f"/v1/alerts/{name}", rule | {"notify": ["ops"]})
        if self._rules:
            self._call("POST", "/v1/alerts/muted/mute", {"for": "2h"})
        self._fail(*KNOWN_ERRORS)
        self._shipper.ship_now(service="kernel", level=3)  # These are syslog's numbers for error and fatal.
        self._shipper.ship_now(service="kernel", severity=2)

        if "0.9.0" in self._releases:
            for name, key in DSN_KEYS.items():
                self._call("PUT", f"/v1/dsn-keys/{name}", {"service": "shop", "sha256": digest_of(key)})
            self._call("DELETE", "/v1/dsn-keys/revoked")
            self._dsn_keys = self._cluster.get("/v1/dsn-keys")["keys"]
        if "0.8.0" in self._releases:
            self._store_marks_and_notes()

        with ThreadPoolExecutor() as threads:
            changes = []
            if "0.4.0" in self._releases:
                self._call("PUT", "/v1/searches/errors", SEARCH)
                changes = [threads.submit(self._add_token, "valid"), threads.submit(self._add_and_revoke, "revoked")]
            yield
        for change in changes:
            change.result()
        wait_until(lambda: all(map(self._notifications, self._rules_for_kinds)))
        if self._rules:
            wait_until(lambda: self._notifications("silence"))

    def assert_rules_are_unchanged(self):
        """Saving each rule again changes nothing. Call this before `assert_whole`, which expects the same rules."""
        for name, rule in self._rules.items():
            without_flags = {member: value for member, value in rule.items() if member not in FLAGS}
            saved = self._call("PUT", f"/v1/alerts/{name}", without_flags | {"notify": ["ops"]})
            assert "unchanged" == saved["change"], name
        self._upgraded_rules = self._rule_settings()

    def assert_whole(self):
        """Today's code shows each object as it was stored, and applies the mute, the tokens and the marks."""
        assert 2 == self._cluster.count(q="service=kernel level>=error")
        assert 1 == self._cluster.get("/v1/counts", step="all", by="@level")["counts"][0]["by"]["fatal"]

        assert self._upgraded_rules == self._rule_settings()
        if self._rules:
            assert self._get_without_advice("/v1/alerts/muted")["muted_until"]

        if "0.4.0" in self._releases:
            assert SEARCH.items() <= self._cluster.get("/v1/searches/errors").items()
            assert 200 == self._status_with_token("valid")
            assert 401 == self._status_with_token("revoked")
            scopes = {token["name"]: token["scopes"] for token in self._cluster.get("/v1/tokens")["tokens"]}
            assert [self._scope] == scopes["valid"]

        assert self._dsn_keys == self._cluster.get("/v1/dsn-keys")["keys"]
        if self._dsn_keys:
            assert 200 == self._status_with_dsn_key("valid")
            assert 401 == self._status_with_dsn_key("revoked")

        for name, objects in {"marks": self._marks, "notes": self._notes}.items():
            for stored, shown in zip(objects, self._cluster.get(f"/v1/{name}")[name], strict=True):
                assert stored.items() <= shown.items()
        if self._marks:
            assert [OPEN_KIND] == self._kinds("open"), self._kinds("open")
            assert 2 == len(self._kinds("hidden"))

    def provoke_rules(self):
        """Store matches of the rules: the known errors again, and then an unknown one."""
        self._earlier_notifications = {sent["id"] for sent in self._receiver.notifications}
        self._fail(KNOWN_ERRORS[0], KNOWN_ERRORS[2])  # The other one is resolved, so it would be a regression.
        self._unknown_id = self._fail(UNKNOWN_ERROR)[0]
        self._shipper.ship_now(2, **PAGE)

    def assert_rules_have_notified(self):
        """After `provoke_rules`, each rule reports its matches, and a rule for new kinds only the unknown error."""
        for name in sorted(PAGED & self._rules.keys()):
            assert "firing" == wait_until(lambda name=name: self._notifications(name))[0]["occasion"]
        for name in self._rules_for_kinds:
            reported = wait_until(lambda name=name: self._notifications(name))
            assert [[self._unknown_id]] == [sent["ids"] for sent in reported], reported
        if self._rules:
            assert "resolved" == wait_until(lambda: self._notifications("silence"))[0]["occasion"]
        assert [] == self._notifications("muted")
        for name in self._rules:
            shown = self._get_without_advice(f"/v1/alerts/{name}")
            assert shown["error"] is None, shown

    def _store_marks_and_notes(self):
        frameless = "Error - the bank is down" if "0.10.0" in self._releases else "Error"
        states = {frameless: "ignored", "ZeroDivisionError at total.py:total: zero": "resolved"}
        assert states.keys() < set(self._kinds("open"))
        for kind, state in states.items():
            self._call("POST", "/v1/marks?topic=default", {"kind": kind, "service": "shop", "state": state})
        if "0.11.0" in self._releases:
            for limit in LIMITED_MARKS:
                self._call("POST", "/v1/marks?topic=default", {"kind": OPEN_KIND, "state": "ignored", **limit})
            self._call("POST", "/v1/notes?topic=default", {"kind": OPEN_KIND, "service": "shop", "text": "mine"})
            self._notes = self._cluster.get("/v1/notes")["notes"]
            assert self._notes
        self._marks = self._cluster.get("/v1/marks")["marks"]

    def _call(self, method, path, document=None):
        status, reply = self._cluster.request(method, path, document)
        assert status < 300, reply
        return reply

    def _get_without_advice(self, path):
        """Advice about the query of a rule would cost several searches of the log."""
        url = f"http://{self._cluster.settings.facade.address}{path}"
        headers = {"Authorization": f"Bearer {self._cluster.token}", "Prefer": "return=minimal"}
        retries = urllib3.Retry(20, status_forcelist=[503], backoff_factor=0.2, backoff_max=5)
        response = urllib3.request("GET", url, headers=headers, timeout=WAIT_S, retries=retries)
        assert 200 == response.status, response.data
        return response.json()

    def _rule_settings(self):
        listed = {rule["name"]: rule for rule in self._get_without_advice("/v1/alerts")["alerts"]}
        return {name: [listed[name].get(member) for member in (*rule, "notify")] for name, rule in self._rules.items()}

    def _add_token(self, name):
        self._call("PUT", f"/v1/tokens/{name}", {"scopes": [self._scope], "sha256": digest_of(name)})

    def _add_and_revoke(self, name):
        self._add_token(name)
        self._call("DELETE", f"/v1/tokens/{name}")

    def _fail(self, *errors):
        """Store a line of the shop for each error, and return their ids."""
        records = [self._shipper.records([time.time()], service="shop", level="error", **error)[0] for error in errors]
        for record in records:
            number = record["log"].split()[0].removeprefix("request-")
            record["log"] = f"{number} cannot check out"  # The shipper tells messages apart by their first word.
        return self._shipper.ship(records)

    def _kinds(self, marks):
        rows = self._cluster.get("/v1/patterns", q="service=shop", by="kind", marks=marks)["patterns"]
        return [row["kind"] for row in rows]

    def _notifications(self, rule):
        """Those of a rule since `provoke_rules`, without repeated ones."""
        by_id = {sent["id"]: sent for sent in self._receiver.notifications if sent["rule"] == rule}
        return [sent for key, sent in by_id.items() if key not in self._earlier_notifications]

    def _status_with_dsn_key(self, name):
        """Send an envelope without items, so that nothing is stored."""
        project = next(key["project"] for key in self._dsn_keys if key["name"] == name)
        url = f"http://{self._cluster.settings.facade.address}/api/{project}/envelope/?sentry_key={DSN_KEYS[name]}"
        return urllib3.request("POST", url, body=b"{}\n", timeout=WAIT_S).status

    def _status_with_token(self, token):
        view = copy.copy(self._cluster)
        view.token = token
        return view.request("GET", "/v1/topics")[0]


def texts_in(client, topic):
    """Return the texts of all messages that an internal topic has now, oldest first."""
    texts, after = [], ""
    while after is not None:
        page = client.internal(topic).page(after)
        texts += [message.msg for message in page.entries]
        after = page.next
    return texts
