"""The clients of the mixed workload. Each activity does one step, and has the ledger judge the answers."""

import json
import math
import time
import uuid
from collections import Counter
from http import HTTPStatus
from urllib.parse import urlencode

from common import ids
from common.formats.entry_parts import PART
from common.security.tokens import digest_of
from common.topics import DEFAULT
from scripts.launcher import background_processes
from tests.chaos.checker import WORDS, Query, word_of
from tests.chaos.mixed.stage import (
    AUDIT,
    DEBUG,
    DEBUG_BYTES,
    LIMIT_BYTES,
    NOISE,
    RECOVERY_S,
    SCRATCH,
    SCRATCH_BYTES,
    SEGMENT_RECORDS,
)
from tests.support import source_maps
from tests.support.dsn import Dsn
from tests.support.http_client import CLIENT_ERRORS

MINUTE_MS, HOUR_MS, DAY_MS = 60_000, 3_600_000, 86_400_000
UNSET_CLOCK_MS = 1_000_000_000_000  # September 2001
RANDOM_BYTES = 360  # in the text of an ordinary message
SEALED_BYTES = 440  # what such a message takes in a segment, roughly
HISTORY_MS = 2 * HOUR_MS  # the time that the initial history spans
# The keys of this many messages would fill most of the size limit if each took a row of 220 bytes.
KEYED_BACKFILL = LIMIT_BYTES // 280
HOSTS = ("web-1", "web-2", "web-3", "web-4")
PUSHER = "pusher"  # the host whose lines come through Loki's API
SDK_SERVICE = "shop"  # the service whose events come through Sentry's protocol; they have no host
SHIP = {"msg_field": "log", "time_field": "t", "key_field": "key", "results": "all"}
NOT_ERASABLE = (HTTPStatus.FORBIDDEN,)
JSON = {"Content-Type": "application/json"}
KEPT_MARK = "kept"  # the service of the marks and the note that are made before the load, and never removed
MARKS_EACH = 2  # that `Client.mark` leaves for a service
KEPT_MAP = "6f1c2a9e-3b7d-4c58-9e21-0a4b8d7f5c36"  # the same for a source map
MAP_BYTES = 60_000  # Such a map has two pieces.
PART_BYTES = 33_000  # A long entry of two such lines is split between them.
KEPT_SEARCH = "kept"  # saved before the load, and never removed
ALL_PAGES = 1_000_000
TRIES = 5  # of a request that is safe to repeat
COUNTS_BY_HOST = (  # table queries with the same rows, each with its step
    ("| stats count() as n by @time, host | stats sum(n) by host", "10ms"),
    ("| rename host as h | stats count() as n by @time, h | stats sum(n) by h", "1m"),
    ("| sort @time desc | limit 1000000 by host | stats count() by host", "all"),
    ("| stats count() as n by @record(kind), @host as h, @time | stats sum(n) by h", "1m"),
    ("-@record(status) >= 600 | stats count() as n by host, @record(release) | stats sum(n) by host", "all"),
)
REFUSAL_S = 3.0  # limit on waiting for a notification to refuse, and on refusing further ones
RETRY_S = 0.5  # between two tries


class Client:
    """One connection with its own random choices.

    Args:
        stage, ledger: the cluster, and the judge of its answers.
        http: an HttpClient for the facade.
        chance: a random.Random.
    """

    def __init__(self, stage, ledger, http, chance):
        self._stage, self._ledger, self._http, self._chance = stage, ledger, http, chance
        self._position = ""
        self._dsn = None

    # Writers

    def load_history(self):
        """Fill each topic about to its limit with the last two hours, in order; False if a batch is refused.

        The audit trail is older than all other history, so that a limit of another topic would remove it first.
        """
        batches = []
        for topic in self._stage.topics:
            count = {DEFAULT: int(1.1 * LIMIT_BYTES / SEALED_BYTES), AUDIT: 1_000, DEBUG: DEBUG_BYTES // SEALED_BYTES}
            start_ms = ids.now_ms() - (400 * DAY_MS if topic == AUDIT else HISTORY_MS)
            entries = [
                self._new(HOSTS[n % len(HOSTS)], start_ms + n * HISTORY_MS // count[topic], RANDOM_BYTES, topic=topic)
                for n in range(count[topic])
            ]
            batches += [entries[at : at + SEGMENT_RECORDS] for at in range(0, len(entries), SEGMENT_RECORDS)]
        return all(map(self._ship, batches))

    def post(self):
        """Post a message, a quarter of them with a key, and read it back."""
        if entry := self._post_new(is_keyed=self._chance.random() < 0.25):
            self._get(entry)

    def ship_late(self):
        """Ship a batch from a host whose clock is an hour behind."""
        topic = self._topic()
        self._ship([self._new("late", ids.now_ms() - HOUR_MS, RANDOM_BYTES, topic=topic) for _ in range(5)])

    def push(self):
        """Push JSON lines through Loki's API. It tells no ids, so they are looked up."""
        topic, time_ms = self._topic(), self._protected_ms()
        entries = [self._ledger.new(PUSHER, time_ms, RANDOM_BYTES // 6, topic=topic) for _ in range(10)]
        values = [[str(time_ms * 1_000_000), _pushed_line(entry)] for entry in entries]
        path = f"/loki/api/v1/push?{urlencode(_topic_of(entries[0]))}"
        body = {"streams": [{"stream": {"host": PUSHER}, "values": values}]}
        if not self._call("POST", path, (HTTPStatus.NO_CONTENT,), body, is_new=True):
            return
        if reply := self._call("GET", _path("/v1/messages", Query(time_ms, time_ms + 1, host=PUSHER), limit=1_000)):
            message_ids = {message["msg"]: message["id"] for message in reply.document["messages"]}
            for entry in entries:
                if entry.text in message_ids:
                    self._ledger.acknowledged(entry, message_ids[entry.text])

    def send_event(self):
        """Send an event as one of Sentry's SDKs does, and then again. The answer has no id, so that is looked up."""
        self._dsn = self._dsn or self._add_dsn()
        if not self._dsn:
            return
        event_id, time_ms = uuid.uuid4().hex, ids.now_ms()
        with self._ledger.lock:  # No reader may judge the entry before it has the fields of an event.
            entry = self._ledger.new(None, time_ms, RANDOM_BYTES)
            entry.fields = {"service": SDK_SERVICE, "level": "error", "sentry.event_id": event_id}
            entry.fields |= {"sentry.fingerprint": "{{ default }}", "sentry.extra.password": "[masked]"}
        event = {"event_id": event_id, "message": entry.text, "timestamp": ids.text_of_ms(time_ms)}
        event["extra"] = {"password": "hunter2"}

        path = f"{self._dsn.path('store')}?sentry_key={self._dsn.key}"
        replies = [self._call("POST", path, body=event, is_new=is_new) for is_new in (True, False)]
        lookup = _path("/v1/messages", Query(time_ms, time_ms + 1), q=f"sentry.event_id={event_id}")
        if not (any(replies) and (reply := self._call("GET", lookup))):
            return
        for message in reply.document["messages"]:  # A second id would be a violation.
            self._ledger.acknowledged(entry, message["id"])
            self._ledger.note("events")
        if not reply.document["messages"] and entry.erasing_s == math.inf and self._ledger.is_protected(entry):
            self._ledger.violate("missing", "no record for an acknowledged event", entry)

    def upload_map(self, debug_id):
        """Upload the map that belongs to a debug id, as a build does; True if it was acknowledged."""
        self._dsn = self._dsn or self._add_dsn()
        if not self._dsn:
            return False

        def post(path, body, headers):
            reply = self._call("POST", path, body=body, headers=headers)
            return (reply.status, reply.document) if reply else (None, {})

        bundle = source_maps.bundle({debug_id: source_maps.large_map(debug_id, MAP_BYTES)})
        status, answer = source_maps.upload(post, bundle, SDK_SERVICE, chunk_bytes=MAP_BYTES // 2)
        if status and answer["state"] != "ok":
            self._ledger.violate("error", f"the source map {debug_id} was not stored: {answer}")
        return answer.get("state") == "ok"

    def has_maps(self, present, absent=()):
        """True if the source maps were listed. It is a violation if they do not fit these debug ids."""
        reply = self._call("GET", "/v1/source-maps")
        if reply:
            listed = {upload["id"] for upload in reply.document["source_maps"]}
            if not listed.issuperset(present) or listed.intersection(absent):
                self._ledger.violate("error", f"expected the maps {present} and not {absent}, but got {listed}")
        return bool(reply)

    def churn_maps(self):
        """Upload, list and delete a source map. KEPT_MAP must outlive the erasures that this causes."""
        debug_id = source_maps.new_debug_id()
        if not (self.upload_map(debug_id) and self.has_maps([KEPT_MAP, debug_id])):
            return
        if self._call("DELETE", f"/v1/source-maps/{debug_id}"):
            self._ledger.note("source maps", self.has_maps([KEPT_MAP], absent=[debug_id]))

    def _add_dsn(self):
        """A new DSN for the default topic; None if it was not acknowledged."""
        key = uuid.uuid4().hex
        body = {"service": SDK_SERVICE, "sha256": digest_of(key)}
        reply = self._call("PUT", f"/v1/dsn-keys/sdk-{key[:8]}", (HTTPStatus.CREATED,), body)
        return reply and Dsn(key, reply.document["keys"][0]["project"])

    def flood(self):
        """Ship a fifth of what DEBUG may keep, old enough for retention by size."""
        time_ms, is_keyed = ids.now_ms() - 5 * MINUTE_MS, self._chance.random() < 0.3
        count = DEBUG_BYTES // SEALED_BYTES // 5
        self._ship(
            [self._ledger.new("flood", time_ms + n, RANDOM_BYTES, is_keyed=is_keyed, topic=DEBUG) for n in range(count)]
        )

    def ship_unset(self):
        """Ship a batch of current records, one of which is dated 2001."""
        times_ms = [ids.now_ms()] * 9 + [UNSET_CLOCK_MS + self._chance.randrange(DAY_MS)]
        topic = self._topic()
        self._ship([self._new("unset", ms, RANDOM_BYTES, topic=topic) for ms in times_ms])

    def backfill(self):
        """Ship the same period once for each host, so that the batches overlap in time."""
        span_ms = self._chance.choice([5 * MINUTE_MS, HOUR_MS, DAY_MS])
        start_ms, count, is_keyed = ids.now_ms() - span_ms, self._chance.choice([40, 250]), self._chance.random() < 0.3
        for host in HOSTS:
            times_ms = sorted(start_ms + self._chance.randrange(span_ms) for _ in range(count))
            options = {"is_keyed": is_keyed, "topic": self._topic()}
            self._ship([self._new(host, ms, RANDOM_BYTES // 6, **options) for ms in times_ms])

    def backfill_keyed(self):
        """Ship a month-old file of short lines with keys, which takes the log a little over its limit."""
        start_ms = ids.now_ms() - 30 * DAY_MS
        for first in range(0, KEYED_BACKFILL, 1_000):
            seconds = range(first, min(first + 1_000, KEYED_BACKFILL))
            self._ship([self._ledger.new("file", start_ms + 1_000 * second, 0, is_keyed=True) for second in seconds])

    def retry_key(self):
        """Repeat a keyed message of any age: it may be archived, erased or expired by now."""
        drawn = (self._draw() for _ in range(30))
        if entry := next((entry for entry in drawn if entry and entry.is_keyed), None):
            self._ledger.note("keyed retries")
            if entry.is_dated:
                self._ship([entry], is_new=False)
            else:
                self._post(entry, is_new=False)

    def import_lines(self):
        """Import messages that the log has or had, erased ones too, and some from another cluster's export."""
        known = {entry for _ in range(30) if (entry := self._draw())}
        known.update(entry for entry in self._ledger.entries[-500:] if entry.erased_s < time.monotonic())
        known = [entry for entry in known if not entry.is_keyed or self._ledger.is_protected(entry)]
        foreign = {}
        for _ in range(10):
            entry = self._new("foreign", self._protected_ms(), RANDOM_BYTES, topic=self._topic())
            foreign[entry] = ids.id_at(1_000_000 * entry.time_ms, self._chance.getrandbits(62))
        lines = [
            {"id": message_id, "time": ids.time_text(message_id), "msg": entry.text, "fields": entry.fields}
            | _topic_of(entry)
            for entry, message_id in ({entry: entry.id for entry in known} | foreign).items()
        ]
        if self._run("import", given="".join(json.dumps(line) + "\n" for line in lines)):
            for entry, message_id in foreign.items():
                self._ledger.acknowledged(entry, message_id)

    def erase(self):
        """Erase a new message or one of any age, and try to read it."""
        if not self._stage.may_erase:
            return
        entry = self._post_new(is_keyed=self._chance.random() < 0.25) if self._chance.random() < 0.6 else self._draw()
        if entry and PART not in entry.fields:
            self._erase(entry)

    def _erase(self, entry):
        if entry.is_keyed and not self._ledger.is_protected(entry):  # its id may change
            return
        if entry.topic == AUDIT:
            self._ledger.note("refused erasures", bool(self._call("DELETE", f"/v1/messages/{entry.id}", NOT_ERASABLE)))
            self._get(entry)
            return
        began_s = time.monotonic()
        with self._ledger.lock:
            if entry.erasing_s < math.inf and entry.erased_s == math.inf:  # another client is erasing it
                return
            was_required = self._ledger.is_required(entry, began_s)
            self._ledger.erasing(entry)
        for attempt in range(TRIES):
            reply = self._call("DELETE", f"/v1/messages/{entry.id}", (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_FOUND))
            if reply and reply.status == HTTPStatus.NO_CONTENT:
                self._ledger.erased(entry)
                self._get(entry)
            elif reply:
                was_repeated = attempt or self._stage.failover.since(began_s)  # an earlier try may have erased it
                if was_required and not was_repeated and self._ledger.is_protected(entry):
                    self._ledger.violate("missing", "404 for an erasure", entry)
            if reply:
                return
            time.sleep(RETRY_S)

    def erase_by_query(self):
        """Ship the messages of a person into all topics, with several ages, and erase those that may be erased."""
        if not self._stage.may_erase:
            return
        host, entries = f"person-{len(self._ledger.entries)}", []
        for topic in self._stage.topics:
            times_ms = [self._protected_ms() for _ in range(10)]
            batch = [self._new(host, ms, RANDOM_BYTES // 6, is_keyed=True, topic=topic) for ms in times_ms]
            if not self._ship(batch):
                return
            entries += batch * (topic != AUDIT)
        time.sleep(self._chance.choice([0.0, 5.0]))  # they may be sealed meanwhile
        refusal = self._call("POST", "/v1/erasures", NOT_ERASABLE, {"query": f"host={host}", "confirm": True})
        self._ledger.note("refused erasures", bool(refusal))
        body, began_s = {"query": f"host={host}", "topic": [DEFAULT, DEBUG]}, time.monotonic()
        if not (self._stage.may_erase and (preview := self._call("POST", "/v1/erasures", body=body))):
            return
        self._ledger.count(Query(host=host, topics=(DEFAULT, DEBUG)), preview.document["messages"], began_s)
        for entry in entries:
            self._ledger.erasing(entry)
        body["confirm"] = preview.document["confirmation"]
        if any(self._call("POST", "/v1/erasures", body=body) or time.sleep(RETRY_S) for _ in range(TRIES)):
            self._ledger.note("bulk erasures")
            for entry in filter(self._ledger.is_protected, entries):  # an import may bring an expired one back
                self._ledger.erased(entry)
        self.read_pages(Query(host=host), ALL_PAGES)

    def ship_long(self):
        """Ship a long entry twice with its key. Then perhaps erase it, by the id or the text of only one part."""
        host, time_ms = f"long-{len(self._ledger.entries)}", ids.now_ms()
        with self._ledger.lock:
            parts = []
            for number, line_end in ((1, "\n"), (2, "")):
                text = f"{host}.{number} {word_of(number)}{'.' * PART_BYTES}{line_end}"
                fields = {"n": len(self._ledger.entries) - number + 1, "host": host, PART: f"{number}/2"}
                parts.append(self._ledger.add(text, fields, time_ms, is_dated=True))
        record = {"log": parts[0].text + parts[1].text, "t": ids.text_of_ms(time_ms), "key": host}
        body = [record | {"n": parts[0].number, "host": host}]
        if not any([self._call("POST", f"/v1/messages?{urlencode(SHIP)}", body=body) for _ in range(2)]):  # noqa: C419
            return

        # The answer has only the id of the first part, so both are looked up.
        if not (reply := self._call("GET", _path("/v1/messages", Query(time_ms, time_ms + 1, host=host)))):
            return
        if [message["msg"] for message in reply.document["messages"]] != [part.text for part in parts]:
            if self._ledger.is_protected(parts[0]):
                self._ledger.violate("missing", "the parts are not stored once and in order", parts[0])
            return
        for part, message in zip(parts, reply.document["messages"], strict=True):
            self._ledger.acknowledged(part, message["id"])
        self._ledger.note("long entries")
        if self._stage.may_erase and self._chance.random() < 0.8:
            self._erase_parts(parts)

    def _erase_parts(self, parts):
        named = self._chance.choice(parts)
        query = f'host={named.host} "{named.text.partition(" ")[0]}"'
        path, body = self._chance.choice(
            [("/v1/erasures/ids", {"ids": [named.id]}), ("/v1/erasures", {"query": query, "confirm": True})]
        )
        for part in parts:
            self._ledger.erasing(part)
        if any(self._call("POST", path, body=body) or time.sleep(RETRY_S) for _ in range(TRIES)):
            for part in filter(self._ledger.is_protected, parts):
                self._ledger.erased(part)
                self._get(part)

    def fill_and_empty(self):
        """Fill two thirds of SCRATCH, add a burst, and erase everything by a query. Both fit only when sealed."""
        host, entries = f"job-{len(self._ledger.entries)}", []
        options = {"topic": SCRATCH, "padding": SCRATCH_BYTES // 100}
        for random_bytes in (SCRATCH_BYTES // 150, 0):
            entries += (batch := [self._ledger.new(host, ids.now_ms(), random_bytes, **options) for _ in range(100)])
            self._ship(batch)
            time.sleep(self._chance.uniform(0, 5))
        self.read_pages(Query(topics=(SCRATCH,)), ALL_PAGES)
        stored = [entry for entry in entries if entry.stored_s < math.inf]
        while not self._stage.may_erase:
            time.sleep(RETRY_S)
        for entry in entries:
            self._ledger.erasing(entry)
        body = {"query": f"host={host}", "topic": [SCRATCH], "confirm": True}
        if any(self._call("POST", "/v1/erasures", body=body) or time.sleep(RETRY_S) for _ in range(TRIES)):
            self._ledger.note("emptied topics")
            for entry in filter(self._ledger.is_protected, stored):
                self._ledger.erased(entry)

    def compact(self):
        """Run `cluster compact`; True if it succeeded."""
        return self._run("cluster compact")

    def back_up(self):
        """Update both backups. A run that a fault has spoilt is repeated, so that both end up whole."""
        for arguments in ([self._stage.backup], [self._stage.full_backup, "--full"]):
            for _ in range(TRIES):
                if self._run("backup", *arguments):
                    break
                time.sleep(RECOVERY_S)

    # Alerts

    def put_rule(self, name, rule):
        """Make an alert rule; True if that succeeded."""
        return bool(self._call("PUT", f"/v1/alerts/{name}", (HTTPStatus.CREATED,), rule))

    def has_rules(self, names):
        """True if the facade lists exactly these rules."""
        reply = self._call("GET", "/v1/alerts")
        return bool(reply) and set(names) == {rule["name"] for rule in reply.document["alerts"]}

    def save_search(self, name):
        """Save a search that is large, so that its topic is soon compacted; True if that succeeded."""
        search = {"query": "host=app", "view": {"column": ["x" * 100] * 35}}
        return bool(self._call("PUT", f"/v1/searches/{name}", (HTTPStatus.CREATED,), search))

    def has_search(self, name):
        """True if the search was read. A 404 is a violation."""
        return bool(self._call("GET", f"/v1/searches/{name}"))

    def churn_searches(self):
        """Save, read and remove a search. KEPT_SEARCH must outlive the compactions that this causes."""
        name = ids.new_id()
        path = f"/v1/searches/{name}"
        if self.save_search(name) and self.has_search(name) and self._call("DELETE", path, (HTTPStatus.NO_CONTENT,)):
            self._call("GET", path, (HTTPStatus.NOT_FOUND,))
            self._ledger.note("saved searches")
        self.has_search(KEPT_SEARCH)

    def mark(self, service):
        """Resolve a kind whose many wildcards make it large, so that its topic is soon compacted. Returns the ids.

        The second request replaces the mark by an ignore that a surge ends, which moves it to the topic of limited
        marks. The third adds a mark that is limited to one route.
        """
        body = {"kind": "<*> " * 480, "service": service, "state": "resolved"}
        if not self._call("POST", f"/v1/marks?topic={AUDIT}", body=body):
            return None
        changes = {"state": "ignored", "until_surge": True}, {"only": {"route": "/cart"}}
        replies = [self._call("POST", f"/v1/marks?topic={AUDIT}", body=body | change) for change in changes]
        return all(replies) and [reply.document["marks"][0]["id"] for reply in replies]

    def has_marks(self, present, absent=()):
        """True if the marks were read. It is a violation if they do not fit these services."""
        reply = self._call("GET", "/v1/marks")
        if reply:
            listed = Counter(mark["service"] for mark in reply.document["marks"])
            if any(listed[service] != MARKS_EACH for service in present) or listed.keys() & absent:
                self._ledger.violate("error", f"expected marks for {present} and not for {absent}, but got {listed}")
        return bool(reply)

    def churn_marks(self):
        """Make, read and remove marks. KEPT_MARK must outlive the compactions that this causes."""
        service = ids.new_id()
        mark_ids = self.mark(service)
        if not (mark_ids and self.has_marks([KEPT_MARK, service])):
            return
        if all(self._call("DELETE", f"/v1/marks/{mark_id}", (HTTPStatus.NO_CONTENT,)) for mark_id in mark_ids):
            self.has_marks([KEPT_MARK], absent=[service])
            self._ledger.note("marks")

    def write_note(self, service):
        """Write a note, and return its id, or None if that has failed."""
        reply = self._call("POST", f"/v1/notes?topic={AUDIT}", body={"kind": "k", "service": service, "text": service})
        return reply and reply.document["notes"][0]["id"]

    def has_notes(self, present, absent=()):
        """True if the notes were read. It is a violation if they do not fit these services."""
        reply = self._call("GET", "/v1/notes")
        if reply:
            listed = {note["service"] for note in reply.document["notes"]}
            if not listed.issuperset(present) or listed.intersection(absent):
                self._ledger.violate("error", f"expected notes for {present} and not for {absent}, but got {listed}")
        return bool(reply)

    def churn_notes(self):
        """Write two notes and delete them in turn. The second must outlive the compaction that deletes the first."""
        first, second = ids.new_id(), ids.new_id()
        note_ids = [self.write_note(first), self.write_note(second)]
        if not all(note_ids):
            return
        for note_id, present, absent in zip(
            note_ids, ([KEPT_MARK, second], [KEPT_MARK]), ([first], [first, second]), strict=True
        ):
            if not self._call("DELETE", f"/v1/notes/{note_id}", (HTTPStatus.NO_CONTENT,)):
                return
            self.has_notes(present, absent)
        self._ledger.note("notes")

    def send_spans(self):
        """Send spans of many services. Their counts are large, so that their internal topic is soon compacted."""
        names = ({"key": "service.name", "value": {"stringValue": f"{number:0100}"}} for number in range(300))
        resources = [{"resource": {"attributes": [name]}, "scopeSpans": [{"spans": [{}]}]} for name in names]
        if self._call("POST", "/v1/traces", body={"resourceSpans": resources}):
            self._ledger.note("declined spans")

    def refuse_notifications(self):
        """Have the receiver fail for a while, and erase the posts in the first notification that it refuses."""
        receiver, seen = self._stage.receiver, len(self._stage.receiver.requests)
        receiver.status = HTTPStatus.SERVICE_UNAVAILABLE
        try:
            background_processes.wait_until(lambda: len(receiver.requests) > seen, REFUSAL_S)
            for line in (line for request in receiver.requests[seen : seen + 1] for line in request.json["lines"]):
                entry = self._ledger.entries[line["fields"]["n"]]
                if self._stage.may_erase and entry.host == "app" and entry.id:  # others may be in a bulk erasure
                    self._erase(entry)
            time.sleep(self._chance.uniform(0, REFUSAL_S))
        finally:
            receiver.status = HTTPStatus.OK

    # Readers

    def browse(self):
        """Read a few pages from some moment on, in either order, perhaps with a search."""
        horizon_ms = self._horizon_ms()
        at_ms = self._chance.choice([0, horizon_ms, self._protected_ms(), self._protected_ms()])
        descending = at_ms > horizon_ms and self._chance.random() < 0.5
        query = Query(to_ms=at_ms) if descending else Query(from_ms=at_ms)
        self.read_pages(self._filtered(query), 3, limit=self._chance.choice([50, 300, 1_000]), descending=descending)

    def read_newest(self):
        """Read the newest page."""
        self.read_pages(Query(), 1, limit=50, descending=True)

    def read_pages(self, query, most, *, limit=1_000, descending=False):
        """Read up to `most` pages; True if that reached the end."""
        after = None
        for _ in range(most):
            began_s, order = time.monotonic(), "desc" if descending else "asc"
            if not (reply := self._call("GET", _path("/v1/messages", query, limit=limit, order=order, after=after))):
                return False
            messages, following = reply.document["messages"], reply.document["next"]
            self._ledger.page(query, messages, began_s, after=after, following=following, descending=descending)
            if not (after := following):
                return True
        return False

    def count(self):
        """Count the messages of a period that retention must not have touched."""
        query = self._filtered(Query(*sorted([self._protected_ms(), self._protected_ms() + MINUTE_MS])))
        began_s, step, after, total = time.monotonic(), self._chance.choice(["all", "1m", "1h"]), None, 0
        while query.from_ms < query.to_ms and (
            reply := self._call("GET", _path("/v1/counts", query, step=step, after=after))
        ):
            total += sum(counted["messages"] for counted in reply.document["counts"])
            if not (after := reply.document["next"]):
                self._ledger.count(query, total, began_s)
                return

    def tabulate(self):
        """Count each host's messages in such a period, in one of several ways."""
        query = self._filtered(Query(*sorted([self._protected_ms(), self._protected_ms() + MINUTE_MS])))
        q, step = self._chance.choice(COUNTS_BY_HOST)
        began_s = time.monotonic()
        if reply := self._call("GET", _path("/v1/table", query, q=q, step=step)):
            by_host, host = dict(reply.document["rows"]), query.host or self._chance.choice(HOSTS)
            self._ledger.count(query, sum(by_host.values()), began_s)
            self._ledger.count(query._replace(host=host), by_host.get(host, 0), began_s)

    def read_pushed(self):
        """Read pushed lines with LogQL, which must restore each as it was sent."""
        query, began_s = Query(self._protected_ms(), ids.now_ms() + MINUTE_MS, host=PUSHER), time.monotonic()
        logql = f'{{host="{PUSHER}"}} |= `"n": ` | json | n >= 0'
        given = {"query": logql, "start": query.from_ms * 1_000_000, "end": query.to_ms * 1_000_000, "limit": 5_000}
        if reply := self._call("GET", f"/loki/api/v1/query_range?{urlencode(given)}"):
            lines = [line for stream in reply.document["data"]["result"] for _, line in stream["values"]]
            for line in lines:
                if line != _pushed_line(entry := self._ledger.entries[json.loads(line)["n"]]):
                    self._ledger.violate("altered", f"LogQL shows {line}", entry)
            if len(lines) < given["limit"]:
                self._ledger.count(query, len(lines), began_s)

    def look_up(self):
        """Read a message of any age by its id."""
        if entry := self._draw():
            self._get(entry)

    def catch_up(self, **options):
        """Read some pages by position; True if the consumer has caught up."""
        return any(self.consume(**options) for _ in range(TRIES))

    def consume(self, *, topics=(), **options):
        """Read the next page by position; True if the consumer has caught up."""
        began_s, path = time.monotonic(), _path("/v1/messages", Query(topics=topics), limit=1_000)
        if not (reply := self._call("GET", f"{path}&position={self._position}")):
            return False
        self._ledger.consumed(reply.document, began_s, topics=topics, is_first=not self._position, **options)
        self._position = reply.document["next"]
        return not reply.document["more"]

    # Requests

    def _new(self, *arguments, **options):
        """A new entry, mostly of one of some uneven services."""
        return self._ledger.new(*arguments, has_service=True, **options)

    def _post_new(self, *, is_keyed):
        """The entry of a new undated message; None if it was not acknowledged."""
        entry = self._new("app", ids.now_ms(), RANDOM_BYTES, is_dated=False, is_keyed=is_keyed, topic=self._topic())
        for attempt in range(TRIES if is_keyed else 1):
            if self._post(entry, is_new=not attempt):
                return entry
            time.sleep(RETRY_S)
        return None

    def _post(self, entry, *, is_new):
        body = {"msg": entry.text, "fields": entry.fields} | ({"key": entry.key} if entry.key else {})
        statuses = (HTTPStatus.CREATED, HTTPStatus.UNPROCESSABLE_ENTITY)
        reply = self._call("POST", f"/v1/messages?{urlencode(_topic_of(entry))}", statuses, body, is_new=is_new)
        if reply:
            self._judge_result(entry, reply.document)
        return reply and reply.status == HTTPStatus.CREATED

    def _ship(self, entries, *, is_new=True):
        """Send a batch of one topic, repeatedly if it has keys; True if the facade answered for each record."""
        body = [
            {"log": entry.text, "t": ids.text_of_ms(entry.time_ms), **entry.fields, "key": entry.key}
            for entry in entries
        ]
        has_noise = self._stage.has_filters and not _topic_of(entries[0])
        body = [{"log": NOISE}] * has_noise + body
        path = f"/v1/messages?{urlencode(SHIP | _topic_of(entries[0]))}"
        for attempt in range(TRIES if entries[0].is_keyed else 1):
            statuses = (HTTPStatus.OK, HTTPStatus.BAD_REQUEST)
            if reply := self._call("POST", path, statuses, body, is_new=is_new and not attempt):
                results = reply.document.get("results") or [reply.document] * len(body)
                for entry, result in zip(entries, results[has_noise:], strict=True):
                    self._judge_result(entry, result)
                return True
            time.sleep(RETRY_S)
        return False

    def _judge_result(self, entry, result):
        if "message" not in result:
            self._ledger.acknowledged(entry, result["id"])
        elif entry.erasing_s > time.monotonic():  # only the key of an erased message may be rejected
            self._ledger.violate("error", f"rejected with {result['message']!r}", entry)

    def _get(self, entry):
        began_s = time.monotonic()
        if reply := self._call("GET", f"/v1/messages/{entry.id}", (HTTPStatus.OK, HTTPStatus.NOT_FOUND)):
            self._ledger.by_id(entry, reply.document if reply.status == HTTPStatus.OK else None, began_s)

    def _call(self, method, path, statuses=(HTTPStatus.OK,), body=None, *, is_new=False, headers=None):
        """The reply if it has one of the statuses; else the failure is judged, and None is returned."""
        if method != "GET":
            self._stage.writable.wait()
        began_s, request = time.monotonic(), f"{method} {path[:150]}"
        if body and not isinstance(body, bytes):
            body, headers = json.dumps(body).encode(), JSON
        try:
            reply = self._http.call(method, path, body, headers)
        except CLIENT_ERRORS as error:
            self._failed(f"{request}: {error}", began_s, is_new=is_new)
            return None
        if reply.status in statuses:
            return reply
        description = f"{request}: {reply.status} {reply.document.get('message') or str(reply.document)[:300]}"
        if reply.status == HTTPStatus.SERVICE_UNAVAILABLE:
            self._failed(description, began_s, is_new=is_new)
        else:
            self._ledger.violate("error", description)
        return None

    def _run(self, command, *arguments, given=""):
        began_s = time.monotonic()
        ended = self._stage.command(*command.split(), *arguments, given=given)
        if ended.returncode:
            self._failed(f"{command}: {ended.stderr.strip()[-1_000:]}", began_s, is_new=False)
        else:
            self._ledger.note(command)
        return not ended.returncode

    def _failed(self, description, began_s, *, is_new):
        """Judge a 503 or a timeout. A failover excuses every request, an outage all but new messages."""
        is_outage = self._stage.outage.since(began_s)
        if self._stage.failover.since(began_s) or (is_outage and not is_new):
            self._ledger.note("excused failures")
        else:
            self._ledger.violate("refused" if is_outage else "unavailable", description)

    # Random choices

    def _topic(self):
        """Mostly the default, which must exceed its limit."""
        return self._chance.choice([DEFAULT, DEFAULT, *self._stage.topics])

    def _horizon_ms(self):
        return self._ledger.horizons[self._topic()].time_ms

    def _protected_ms(self):
        """The time of a random message above the horizon of some topic."""
        entry = self._ledger.choose(self._chance, self._horizon_ms() + 1)
        return entry.time_ms if entry else ids.now_ms()

    def _draw(self):
        """A stored entry or None; mostly one that retention must not have removed."""
        return self._ledger.choose(self._chance, self._horizon_ms() + 1 if self._chance.random() < 0.8 else 0)

    def _filtered(self, query):
        host, word = self._chance.choice([*HOSTS, "app"]), word_of(self._chance.randrange(WORDS))
        topics = tuple(self._chance.sample(self._stage.topics, self._chance.randrange(len(self._stage.topics))))
        return query._replace(topics=topics, **self._chance.choice([{}, {}, {"host": host}, {"word": word}]))


def _pushed_line(entry):
    return json.dumps({"ts": ids.text_of_ms(entry.time_ms), "msg": entry.text, "n": entry.number})


def _topic_of(entry):
    """The parameter or the property that names the topic of an entry; a cluster without topics gets none."""
    return {} if entry.topic == DEFAULT else {"topic": entry.topic}


def _path(route, query, **more):
    parameters = {
        "from": query.from_ms and ids.text_of_ms(query.from_ms),
        "to": query.to_ms < ids.HIGHEST_MS and ids.text_of_ms(query.to_ms),
        "field.host": query.host,
        "contains": query.word,
        "topic": ",".join(query.topics),
    }
    return f"{route}?{urlencode({name: value for name, value in (parameters | more).items() if value})}"
