"""Stores lines as the collector does, and lists their sources."""

import tomllib

from common import config
from common.formats.lines.catalog import FormatCatalog
from tests.support.filtering import collect_body
from tests.support.ingest import http_with


def collect(http, service, lines, /, path="/var/log/a.log", parse=None, **fields):
    fields |= {"collector.service": service, "collector.host": "a", "log.file.path": path}
    body = collect_body("".join(f"{line}\n" for line in lines).encode(), fields=fields)
    assert 200 == http.simulate_post("/v1/collect", json=body, params={"parse": parse} if parse else {}).status_code


def listed(http, **params):
    response = http.simulate_get("/v1/sources", params=params)
    assert 200 == response.status_code, response.text
    return response.json["sources"]


def restarted(system, *tables):
    """A facade whose configuration has these texts."""
    settings = config.check(tomllib.loads("".join(dict.fromkeys(tables))))
    return http_with(system, formats=FormatCatalog(settings.formats, detects=settings.storage.detect_formats))


def write_live(http, lines, tz, written_s, path="/srv/shop-2026-11-04.log", **params):
    """Store lines that a collector in the zone `tz` has seen arriving in a daily file."""
    fields = {"collector.service": "shop", "collector.host": "a", "log.file.path": path}
    data = "".join(f"{line}\n" for line in lines).encode()
    body = collect_body(data, fields=fields, backlog=0, written_ns=int(written_s * 1e9))
    assert 200 == http.simulate_post("/v1/collect", json=body, params={"tz": tz, **params}).status_code
