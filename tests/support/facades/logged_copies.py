"""A shop whose crashes arrive as events and as logged copies, and its list of errors."""

import itertools

from common import ids
from common.protocol.log_message import Message, canonical
from common.query.error_tracking import sentry_fields as names

TRACE = "TypeError: no cart\n    at total (/app/cart.js:3:43)"
KIND = "TypeError at cart.js:total: no cart"
TEMPLATE = "cannot sync the group <#>"
HOUR_S = 3_600


class Shop:
    """Stores records at some seconds from the start of the test, and reads Errors."""

    def __init__(self, system, http):
        self._system = system
        self._http = http
        self._serials = itertools.count()
        self._start_ms = ids.now_ms()

    def log(self, at_s, text=TRACE, **fields):
        encoded = canonical({"level": "error", "service": "shop", **fields})
        time_ns = (self._start_ms + round(1_000 * at_s)) * 1_000_000
        self._system.store([Message(ids.id_at(time_ns, next(self._serials)), text, encoded)])

    def send(self, at_s, environment="production", release="1.0", text="TypeError: no cart", **fields):
        fields = fields or {names.PLATFORM: "node", names.FRAME: "cart.js:total", names.STACKTRACE: TRACE}
        sent = {names.FINGERPRINT: "{{ default }}", names.ENVIRONMENT: environment, names.RELEASE: release}
        self.log(at_s, text, **sent, **fields)

    def crash(self, at_s, **deployment):
        self.send(at_s, **deployment)
        self.log(at_s + 0.5)

    def fail_to_sync(self, at_s, name, prefix="", suffix=""):
        text = f"cannot sync the group {name}"
        self.send(at_s, text=text, **{names.TEMPLATE: "cannot sync the group %s"})
        self.log(at_s + 0.5, prefix + text + suffix)

    def mark(self, state, kind=KIND, **members):
        response = self._http.simulate_post(
            "/v1/marks", json={"kind": kind, "service": "shop", "state": state} | members
        )
        assert response.status_code < 300, response.text

    def rows(self, marks="open", **params):
        return self._http.simulate_get("/v1/patterns", params={"by": "kind", "marks": marks, **params}).json["patterns"]

    def counts(self, marks="open", **params):
        return {row["kind"]: row["messages"] for row in self.rows(marks, **params)}

    def state(self):
        return self._http.simulate_get("/v1/error", params={"kind": KIND, "service": "shop"}).json["state"]

    def found(self, query):
        return len(self._http.simulate_get("/v1/messages", params={"q": query, "limit": 1_000}).json["messages"])


def mark(http, kind="disk full", state="ignored", **limits):
    return http.simulate_post("/v1/marks", json={"kind": kind, "service": "shop", "state": state, **limits})


def rows(http, marks="open", **params):
    answer = http.simulate_get("/v1/patterns", params={"by": "kind", "marks": marks, **params}).json
    return {row["kind"]: row for row in answer["patterns"]}


def counts(http, marks="open", **params):
    """The count of each row, which must equal the sum of its trend, and the number of lines that its query finds."""
    listed = rows(http, marks, **params)
    for row in listed.values():
        found = http.simulate_get("/v1/messages", params={"q": row["query"], "limit": 1_000}).json["messages"]
        assert row["messages"] == sum(row["trend"]) == len(found)
    return {kind: row["messages"] for kind, row in listed.items()}
