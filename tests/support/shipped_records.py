"""Generated log records, like those of a Kubernetes log shipper."""

import random
import time
from datetime import UTC, datetime

import msgspec

PER_HOUR = 40_000
SERVICES = ("hadoop", "checkout", "gateway", "billing", "search", "mailer", "scheduler", "auth")
TEMPLATES = (  # weight, level, component, text
    (30, "INFO", "http.access", '10.2.0.{0} "GET /api/orders/{1} HTTP/1.1" completed with {2} bytes'),
    (25, "INFO", "worker.pool", "Finished task {0} of job_{1} in {2} ms, and sent its result to the coordinator"),
    (20, "DEBUG", "cache.store", "Evicted {0} entries to make room for block {1} (estimated size {2} KiB)"),
    (15, "INFO", "session", "Session renewed for a client of tenant {0}; the negotiated timeout is unchanged"),
    (7, "WARN", "db.pool", "Slow query on shard {0} took {2} ms: SELECT * FROM invoices WHERE account = {1}"),
    (3, "ERROR", "rpc.client", "Request {1} to 10.2.1.{0}:8443 failed: connection reset by peer, retrying"),
)


def generated(count):
    """Yield lines of JSON whose times end now, PER_HOUR in each hour."""
    rng, step_s = random.Random(0), 3_600 / PER_HOUR
    first_s = time.time() - count * step_s
    templates = [template for weight, *template in TEMPLATES for _ in range(weight)]
    for number in range(count):
        service, (level, component, template) = rng.choice(SERVICES), rng.choice(templates)
        text = template.format(rng.getrandbits(6), rng.getrandbits(24), rng.getrandbits(11))
        record = {
            "time": datetime.fromtimestamp(first_s + number * step_s, UTC),
            "log": text,
            "level": level,
            "service": service,
            "component": component,
            "kubernetes": {"namespace": "shop", "pod": f"{service}-{rng.getrandbits(2)}"},
        }
        if component == "http.access":
            record["status"] = 503 if rng.random() < 0.02 else 200
            record["trace_id"] = rng.randbytes(16).hex()
        yield msgspec.json.encode(record) + b"\n"
