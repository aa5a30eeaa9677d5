"""A flood of the topic `debug` beside a small topic `audit`, on a HistoryCluster."""

import random
import time

from nodes.storage.db.files import segments_of
from nodes.storage.values import SegmentLimits
from tests.support.history import wait_until

AUDITED = 1_000
RANDOM_BYTES = 500  # of each message of the flood; no file can store it in less
BATCH = 200


class Flood:
    """The settings of a cluster whose topic `debug` has a size limit, and the requests that flood it."""

    def __init__(self, limit_bytes, segment_records, *, is_ordered=True):
        self.is_ordered = is_ordered
        full_records = min(segment_records, SegmentLimits().segment_bytes // (2 * RANDOM_BYTES))  # in hexadecimal
        self.limit_bytes, self.segment_bytes = limit_bytes, 1.3 * RANDOM_BYTES * full_records
        self.topics = {
            "audit": {"retention_days": 400, "erasable": False},
            "debug": {"retention_gb": limit_bytes / 1e9},
        }
        self.settings = {"segment_records": segment_records, "topics": self.topics}
        self.batches = -(-20 * limit_bytes // (RANDOM_BYTES * BATCH))

    def run(self, cluster, after_batch=lambda: None):
        """Store the audit trail, then 20 times the limit; every other batch has keys. Two nodes are killed."""
        post(cluster, "audit", [{"msg": f"audit {number}", "key": f"k{number}"} for number in range(AUDITED)])
        post(cluster, "default", [{"msg": "plain", "key": "k0"}])
        draw, kills = random.Random(0), {self.batches // 3: 1, 2 * self.batches // 3: 2}
        for batch in range(self.batches):
            records = [{"msg": f"{batch} {draw.randbytes(RANDOM_BYTES).hex()}"} for _ in range(BATCH)]
            if not self.is_ordered:
                records = [record | {"time": round(time.time() - draw.uniform(0, 86_400), 3)} for record in records]
            keyed = [record | {"key": f"k{batch * BATCH + number}"} for number, record in enumerate(records)]
            post(cluster, "debug", keyed if batch % 2 else records)
            after_batch()
            if batch in kills:
                cluster.launch()
                cluster.kill([kills[batch]])
        cluster.launch()


def post(cluster, topic, records):
    """Store records, as soon as the cluster takes them."""
    dated = "&msg_field=msg&time_field=time&key_field=key" if "time" in records[0] else ""

    def is_stored():
        status, document = cluster.request("POST", f"/v1/messages?topic={topic}{dated}", records)
        assert status in (200, 201, 503), document
        return status != 503

    wait_until(is_stored)


def topics_of(cluster):
    """The topics in the status, by name."""
    return {topic["name"]: topic for topic in cluster.get("/v1/cluster")["topics"]}


def file_bytes(folder, topic):
    """The size of the files or objects of a topic below a folder; they may be deleted meanwhile."""
    while True:
        try:
            return sum(file.stat().st_size for file in folder.rglob(f"*.{topic}.parquet"))
        except FileNotFoundError:
            continue


def largest_bytes(cluster, topic):
    """The size of the files of a topic on the node that has most."""
    return max(file_bytes(segments_of(cluster.journal(number)), topic) for number in cluster.numbers)
