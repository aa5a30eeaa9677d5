"""Clients of a HistoryCluster that note what it has acknowledged, and compare every kind of read with that."""

import collections
import itertools
import json
import random
import time
from datetime import UTC, datetime

from tests.chaos import convergence
from tests.support.history import WAIT_S, wait_until

HOUR_S, DAY_S = 3_600, 86_400
RECORDS = "/v1/messages?msg_field=log&time_field=time&key_field=key&results=all"
UNKEYED_RECORDS = RECORDS.replace("&key_field=key", "")
ODD_VALUES = ["", 'q"uote', "back\\slash", "nul\0", "line\nbreak", "ÄÖß 😀", "1.50", "true", True, 1, 1.5, 2**62]


class Ledger:
    """What a cluster has promised to its clients. Threads may share it.

    Attributes:
        stored: the text and the fields of each acknowledged message, by id.
        erased: the text of each erased message, by id.
        keyed: the keyed records that were acknowledged, by id.
        unconfirmed: the fields of each text that a failed request may have stored.
    """

    def __init__(self, cluster):
        self.cluster = cluster
        self.stored, self.erased, self.keyed, self.unconfirmed = {}, {}, {}, {}
        self._numbers, self._random = itertools.count(), random.Random(0)

    def copy(self):
        """A ledger with the present content, which later requests do not change."""
        copy = Ledger(self.cluster)
        for name in ("stored", "erased", "keyed", "unconfirmed"):
            setattr(copy, name, dict(getattr(self, name)))
        copy._numbers = self._numbers
        return copy

    def records(self, times, *, keyed=False, **fields):
        """A shipper's record with a unique text for each Unix time. A sealed one takes about 25 bytes."""
        return [
            {
                "time": round(time_s, 3),
                "log": f"request {number} {'served' if number % 50 else 'failed'} {self._random.getrandbits(96):x}",
                "service": f"service-{number % 7}",
                **({"key": f"key-{number}"} if keyed else {}),
                **fields,
            }
            for time_s, number in zip(times, self._numbers, strict=False)
        ]

    def ship(self, records, *, batch=1_000):
        """Store records in batches, repeating those that get a 503, and return their ids."""
        ids = []
        for start in range(0, len(records), batch):
            part = records[start : start + batch]
            for record, result in zip(part, self._post(part), strict=True):
                self.stored[result["id"]] = record["log"], _fields_of(record)
                if "key" in record:
                    self.keyed[result["id"]] = record
                ids.append(result["id"])
        return ids

    def ship_now(self, count=1, **options):
        """Store records with the present time, and return their ids."""
        return self.ship(self.records([time.time()] * count, **options))

    def ship_mixture(self):
        """Store one round of what unkind shippers send, some 2,000 records, and erase a recent and an old one."""
        now_s, draw = time.time(), self._random
        recent = self.ship(self.records(now_s - 2 * draw.random() for _ in range(250)))
        backfilled = self.ship(self.records(now_s - 20 * DAY_S + draw.randrange(DAY_S) for _ in range(700)))
        self.ship(self.records(draw.choice([now_s - 8 * HOUR_S, 1e9 + draw.randrange(1_000)]) for _ in range(50)))
        self.ship(self.records([now_s], stack=draw.randbytes(16_000).hex()))
        many_fields = self.records([now_s] * 250)
        for record in many_fields:
            group = draw.randrange(30)
            record.update({f"group{group}.field{n}": draw.choice(ODD_VALUES) for n in range(6)}, SERVICE="upper")
        self.ship(many_fields)
        keyed = self.records([now_s - draw.choice([0, 3 * DAY_S])] * draw.choice([30, 700]), keyed=True)
        assert self.ship(keyed) == self.ship(keyed)
        self.erase(draw.choice(recent))
        self.erase(draw.choice(backfilled))

    def erase(self, message_id):
        """Erase a message, repeating the request after a 503."""
        wait_until(lambda: self.cluster.request("DELETE", f"/v1/messages/{message_id}")[0] == 204)
        self.erased[message_id] = self.stored.pop(message_id)[0]
        self.keyed.pop(message_id, None)

    def assert_keys_are_replayed(self):
        """Repeat up to 500 keyed records of all ages: each is reported as a repetition, with its first id."""
        ids = list(self.keyed)[:: 1 + len(self.keyed) // 500]
        results = self._post([self.keyed[message_id] for message_id in ids])
        assert ids, "no keyed record was stored"
        assert_same("replayed ids", ids, [result["id"] for result in results if result.get("replayed")])

    def assert_messages(self):
        """The log has exactly the acknowledged messages, and perhaps unconfirmed ones, which count as stored then."""
        messages = self.cluster.messages()
        for message_id, text, fields in _rows(messages):
            if message_id not in self.erased and self.unconfirmed.get(text) == fields:
                self.stored.setdefault(message_id, (text, fields))
        assert_same("messages", self._expected(), _rows(messages))

    def assert_all_reads(self):
        """Each kind of read, and each node by itself, agrees with the ledger. Keys are still valid."""
        cluster = self.cluster
        self.assert_messages()
        expected = self._expected()
        assert_same("newest first", expected[::-1], _rows(cluster.messages(order="desc")))
        assert_same("by position", expected, sorted(set(_rows(Consumer(cluster).catch_up().values()))))
        assert_same("export", expected, _rows(map(json.loads, cluster.operate("export").split("\n")[:-1])))
        sample = expected[:: 1 + len(expected) // 20]
        assert_same("by id", sample, _rows(cluster.get(f"/v1/messages/{row[0]}") for row in sample))
        assert [] == [message_id for message_id in self.erased if cluster.get(f"/v1/messages/{message_id}")]
        assert_same("search", [row for row in expected if "failed" in row[1]], _rows(cluster.messages(q="failed")))
        of_service = [row for row in expected if '"service": "service-3"' in row[2]]
        assert_same("field filter", of_service, _rows(cluster.messages(**{"field.service": "service-3"})))

        counted = collections.Counter()
        for page in cluster.pages("/v1/counts", step="1h", by="service"):
            for step in page["counts"]:
                hour = datetime.fromisoformat(step["time"]).timestamp() // HOUR_S
                counted.update({(hour, service): count for service, count in step["by"].items()})
        groups = ((time_of(row[0]) // HOUR_S, json.loads(row[2])["service"]) for row in expected)
        assert collections.Counter(groups) == counted

        if self.keyed:
            self.assert_keys_are_replayed()
        assert 0 == convergence.differing(cluster, {row[1] for row in expected})
        assert [] == cluster.crashes()

    def _expected(self):
        return sorted((message_id, *content) for message_id, content in self.stored.items())

    def _post(self, records):
        """The result for each record, once all are acknowledged."""
        path = RECORDS if "key" in records[0] else UNKEYED_RECORDS
        results, pending, ends_s = {}, range(len(records)), time.monotonic() + WAIT_S
        while True:
            status, document = self.cluster.request("POST", path, [records[index] for index in pending])
            assert status in (200, 503), document
            for index, result in zip(pending, document.get("results") or [{}] * len(pending), strict=True):
                if "id" in result and "message" not in result:
                    results[index] = result
                elif path == UNKEYED_RECORDS:
                    self.unconfirmed[records[index]["log"]] = _fields_of(records[index])
            if not (pending := [index for index in pending if index not in results]):
                return [results[index] for index in range(len(records))]
            assert time.monotonic() < ends_s, f"{len(pending)} records are still refused: {str(document)[:500]}"
            time.sleep(0.2)


class Consumer:
    """A reader by position; `received` has its messages by id."""

    def __init__(self, cluster, position=""):
        self.received, self._cluster, self._position = {}, cluster, position

    def catch_up(self):
        """Read until the cluster has no more, and return all messages so far."""
        while True:
            page = self._cluster.get("/v1/messages", limit=1_000, position=self._position)
            self._position = page["next"]
            self.received |= {message["id"]: message for message in page["messages"]}
            if not page["more"]:
                return self.received


def assert_same(what, expected, actual):
    """Compare two long lists; pytest would need minutes to describe their difference."""
    if expected != actual:
        missing, extra = sorted(set(expected) - set(actual)), sorted(set(actual) - set(expected))
        raise AssertionError(
            f"{what}: {len(actual)} instead of {len(expected)}; "
            f"{len(missing)} missing {str(missing[:2])[:400]}; {len(extra)} extra {str(extra[:2])[:400]}"
        )


def time_of(message_id):
    """The Unix time in an id."""
    return int(message_id[:8] + message_id[9:13], 16) / 1_000


def between(start_s, end_s):
    """The parameters that select messages between two Unix times."""
    return {
        "from": datetime.fromtimestamp(start_s, UTC).isoformat(),
        "to": datetime.fromtimestamp(end_s, UTC).isoformat(),
    }


def _fields_of(record):
    """The fields of a record as JSON, which unlike a dict tells 1 from 1.0 and true, and compares their order."""
    return json.dumps({name: value for name, value in record.items() if name not in ("time", "log", "key")})


def _rows(messages):
    return [(message["id"], message["msg"], json.dumps(message.get("fields", {}))) for message in messages]
