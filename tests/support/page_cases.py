"""The logs of three incidents, for the tests of the page and of MCP. Each is sent as its programs would write it."""

import json
import random
import urllib.request
from datetime import timedelta

ACCESS_LINES = 30_000
SLOW_SINCE = timedelta(minutes=80)  # before now
DEPLOY = timedelta(minutes=40)
SPAN = timedelta(hours=4)
REQUEST_STEPS = ["checkout received", "cart priced", "stock reserved", "card declined", "checkout answered with 402"]
SERVICES = {  # the path that each one serves, and its names for the request's id, path, status and duration
    "gateway": ("/checkout", ["request_id", "path", "status", "duration_ms"]),
    "cart": ("/carts/price", ["requestId", "uri", "statusCode", "responseTime"]),
    "stock": ("/reservations", ["req.id", "req.url", "res.statusCode", "elapsed_ms"]),
    "billing": ("/v2/charges", ["X-Request-ID", "http.route", "http.response.status_code", "latency_ms"]),
}


def ingest(url, lines, service=""):
    """Send lines to `/v1/ingest`."""
    body = "".join(f"{line if isinstance(line, str) else json.dumps(line)}\n" for line in lines).encode()
    request = urllib.request.Request(f"{url}/v1/ingest{service and f'?field.service={service}'}", body)
    urllib.request.urlopen(request, timeout=120).close()


def times(now, count, span=SPAN):
    """Evenly spread times that end now."""
    return [now - span * (1 - at / count) for at in range(count)]


def store_slow_endpoint(url, now, count=ACCESS_LINES):
    """Access lines: `/api/orders/ID` is 25 times slower since SLOW_SINCE, and `/api/report` is always slow."""
    chance, lines = random.Random(1), []
    for time in times(now, count):
        endpoints = {
            f"/api/orders/{chance.randrange(10_000, 20_000)}": 1.0 if time > now - SLOW_SINCE else 0.04,
            f"/api/users/{chance.randrange(5_000)}": 0.03,
            "/api/cart": 0.06,
            "/health": 0.004,
            "/api/report": 1.8,
        }
        [path] = chance.choices(list(endpoints), [30, 25, 25, 12, 8])
        lines.append(
            f"10.0.{chance.randrange(4)}.{chance.randrange(250)} - - [{time:%d/%b/%Y:%H:%M:%S %z}] "
            f'"GET {path} HTTP/1.1" {chance.choices([200, 404, 502], [96, 3, 1])[0]} {chance.randrange(200, 9_000)} '
            f'"-" "curl/8.5.0" request_time={endpoints[path] * chance.lognormvariate(0, 0.2):.3f}'
        )
    ingest(url, lines, "nginx")


def store_deploy(url, now, count=6_000):
    """Thousands of errors of old kinds, and since DEPLOY 34 and 5 of two new ones."""
    chance = random.Random(2)
    old = [
        ("error", "connection to 10.1.0.{small} reset by peer"),
        ("error", "payment {large} failed: the card has expired"),
        ("error", "timeout after {large} ms while calling the tax service"),
        ("warn", "slow query took {large} ms on shard {small}"),
        ("info", "order {large} shipped in {small} parcels"),
    ]
    kinds = [(time, *chance.choice(old)) for time in times(now, count)]
    kinds += [(time, "error", "column discount_code of order {large} is missing") for time in times(now, 34, DEPLOY)]
    kinds += [(time, "error", "cannot parse the price list, version {small}") for time in times(now, 5, DEPLOY)]
    records = [
        {"time": time.isoformat(), "level": level, "service": "shop"}
        | {"msg": text.format(small=chance.randrange(2, 40), large=chance.randrange(1_000, 90_000))}
        for time, level, text in kinds
    ]
    ingest(url, records)


def store_requests(url, now):
    """Requests that cross four services in Kubernetes, each with its own names for fields. One has REQUEST_STEPS."""
    chance, records = random.Random(3), []
    for number, begin in enumerate(times(now, 200)):
        request = f"{chance.getrandbits(128):032x}"
        is_declined = number == 120
        steps = REQUEST_STEPS if is_declined else [*REQUEST_STEPS[:3], "card charged", "checkout answered with 200"]
        for at, (service, text) in enumerate(zip([*SERVICES, "gateway"], steps, strict=True)):
            path, names = SERVICES[service]
            status = 402 if is_declined and at >= 3 else 200
            time = begin + timedelta(milliseconds=35 * at)
            level = "error" if text == "card declined" else "info"
            records.append(
                {"time": time.isoformat(), "level": level, "msg": text, **deployment_of(service)}
                | {"user": f"u{number % 40}"}
                | dict(zip(names, [request, path, status, chance.randrange(5, 35)], strict=True))
            )
    chance.shuffle(records)
    ingest(url, records)


def deployment_of(service):
    """The fields that every message of a service has."""
    pod = {"namespace_name": "shop", "pod_name": f"{service}-7d9f8b6c5-x2k2p", "container_name": service}
    pod |= {"host": "node-1", "container_image": f"registry.example/{service}:1.42.0"}
    return {"kubernetes": pod, "env": "production", "region": "eu-central-1", "release": f"{service}-1.42.0"}
