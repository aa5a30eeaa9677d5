"""Generated log records, like those of a Kubernetes log shipper, and a sender for them."""

import itertools
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import msgspec
import urllib3

PER_HOUR = 40_000
BATCH = 2_000
SENDERS = 2
NDJSON = ("/v1/messages?msg_field=log&time_field=time", "application/x-ndjson")  # path and content type
RARE = "quota-7f3a9 exhausted"  # in one text of 100,000
SERVICES = ("hadoop", "checkout", "gateway", "billing", "search", "mailer", "scheduler", "auth")
TEMPLATES = (  # weight, level, component, text
    (30, "INFO", "http.access", '10.2.0.{0} "GET /api/orders/{1} HTTP/1.1" completed with {2} bytes'),
    (25, "INFO", "worker.pool", "Finished task {0} of job_{1} in {2} ms, and sent its result to the coordinator"),
    (20, "DEBUG", "cache.store", "Evicted {0} entries to make room for block {1} (estimated size {2} KiB)"),
    (15, "INFO", "session", "Session renewed for a client of tenant {0}; the negotiated timeout is unchanged"),
    (7, "WARN", "db.pool", "Slow query on shard {0} took {2} ms: SELECT * FROM invoices WHERE account = {1}"),
    (3, "ERROR", "rpc.client", "Request {1} to 10.2.1.{0}:8443 failed: connection reset by peer, retrying"),
)
ACCESS = (
    '10.2.0.{host} - - [{time:%d/%b/%Y:%H:%M:%S %z}] "GET /api/orders/{order}?view=full HTTP/1.1" {status} {size} '
    '"https://shop.example/cart" "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0" rt={took:.3f}'
)
LOGFMT = (
    'time={time:%Y-%m-%dT%H:%M:%S.%f}Z level=info msg="request done" client=10.2.0.{host} path=/api/orders/{order} '
    "status={status} bytes={size} took={took:.3f}"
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
            "log": f"{text}: {RARE}" if number % 100_000 == 500 else text,
            "level": level,
            "service": service,
            "component": component,
            "kubernetes": {"namespace": "shop", "pod": f"{service}-{rng.getrandbits(2)}"},
        }
        if component == "http.access":
            record["status"] = 503 if rng.random() < 0.02 else 200
            record["trace_id"] = rng.randbytes(16).hex()
        yield msgspec.json.encode(record) + b"\n"


def plain_lines(template, count):
    """Yield lines like ACCESS or LOGFMT, with the same times as `generated`."""
    rng, step_s = random.Random(0), 3_600 / PER_HOUR
    first_s = time.time() - count * step_s
    for number in range(count):
        line = template.format(
            time=datetime.fromtimestamp(first_s + number * step_s, UTC),
            host=rng.getrandbits(8),
            order=rng.getrandbits(24),
            status=503 if rng.random() < 0.02 else 200,
            size=rng.getrandbits(13),
            took=rng.expovariate(10),
        )
        yield f"{line}\n".encode()


def lines_of(path, count):
    """Yield the first lines of a file of records, or generated ones if `path` is None."""
    if path is None:
        yield from generated(count)
    else:
        with path.open("rb") as file:
            yield from itertools.islice(file, count)


def batches(items, size=BATCH):
    """Yield lists of `size` items."""
    items = iter(items)
    while batch := list(itertools.islice(items, size)):
        yield batch


def post_all(address, bodies, path, content_type, *, ca_file=None, senders=SENDERS):
    """Post bodies over several connections, with HTTPS if there is a `ca_file`; returns how many were refused."""
    url = f"{'https' if ca_file else 'http'}://{address}{path}"
    bodies, lock = iter(bodies), threading.Lock()

    def next_body():
        with lock:
            return next(bodies, None)

    def send(_number):
        with urllib3.PoolManager(retries=False, ca_certs=ca_file, headers={"Content-Type": content_type}) as pool:
            answers = (pool.request("POST", url, body=body) for body in iter(next_body, None))
            return sum(answer.status >= 300 for answer in answers)

    with ThreadPoolExecutor(senders) as threads:
        return sum(threads.map(send, range(senders)))


def post_latencies_ms(address, work):
    """Run `work` in a thread, and return the sorted durations of single posts meanwhile."""
    durations = []
    with ThreadPoolExecutor(1) as background, urllib3.PoolManager(retries=False) as pool:
        working = background.submit(work)
        while not (working.done() and durations):
            began_s = time.perf_counter()
            assert 201 == pool.request("POST", f"http://{address}/v1/messages", json={"msg": "probe"}).status
            durations.append(1_000 * (time.perf_counter() - began_s))
            time.sleep(0.005)
        working.result()
    return sorted(durations)
