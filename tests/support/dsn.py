"""Creates DSN keys for tests, at a facade of a `MemorySystem`."""

import secrets
from typing import NamedTuple

from common.security.tokens import digest_of


class Dsn(NamedTuple):
    """The parts of a DSN that a request needs."""

    key: str
    project: str

    @property
    def headers(self):
        """The header with which an SDK on a server authenticates."""
        return {"X-Sentry-Auth": f"Sentry sentry_version=7, sentry_key={self.key}, sentry_client=tests/1"}

    def path(self, endpoint="envelope"):
        return f"/api/{self.project}/{endpoint}/"


def add_dsn(http, service="shop", *, name=None, headers=None, **options):
    """Add a key through the HTTP API. The options are `topic`, `origins` and `rate`."""
    key = secrets.token_hex(16)
    body = {"service": service, "sha256": digest_of(key), **options}
    response = http.simulate_put(f"/v1/dsn-keys/{name or service}", json=body, headers=headers)
    assert 201 == response.status_code, response.text
    return Dsn(key, response.json["keys"][0]["project"])
