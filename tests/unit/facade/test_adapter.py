"""The toy protocol of the page Contributing works as that page says."""

import runpy

import pytest

from common.security import tokens
from common.security.tokens import Scope, Token, Tokens, digest_of
from facade.auth.access import Access
from facade.feature_wiring import ROUTES
from tests.support.manual import blocks

KEY = {"X-Toy-Key": "sesame"}
TOKEN = {"Authorization": "Bearer admin"}
PAGE = {"Origin": "https://toy.example"}


@pytest.fixture
def http_with(system, tmp_path):
    """Makes a facade with tokens, and with the adapter that the first so many examples define."""

    def make(examples):
        code = blocks("docs/internals/contributing.md", "## Add a protocol", "python")[:examples]
        (tmp_path / "routes.py").write_text("\n".join(code))
        module = runpy.run_path(str(tmp_path / "routes.py"))
        tokens.write(tmp_path / "tokens", [Token("admin", (Scope.ADMIN,), digest_of("admin"))])
        return system.http(access=Access(Tokens(tmp_path / "tokens")), routes=ROUTES | module["ADAPTER"].routes)

    return make


@pytest.mark.parametrize(
    ("examples", "headers", "status"),
    [
        (1, TOKEN, 200),
        (1, KEY, 401),
        (1, TOKEN | PAGE, 403),
        (2, KEY, 200),
        (2, KEY | PAGE, 200),
        (2, TOKEN, 401),
        (2, KEY | {"Origin": "https://other.example"}, 403),
    ],
)
def test_only_a_permitted_sender_stores_texts(http_with, examples, headers, status):
    http = http_with(examples)

    assert status == http.simulate_post("/toy", body="one;two", headers=headers).status_code
    stored = http.simulate_get("/v1/messages", headers=TOKEN).json["messages"]
    assert (["one", "two"] if status == 200 else []) == [message["msg"] for message in stored]


def test_a_preflight_needs_no_key(http_with):
    response = http_with(2).simulate_options("/toy", headers=PAGE | {"Access-Control-Request-Method": "POST"})

    assert 200 == response.status_code
    assert PAGE["Origin"] == response.headers["Access-Control-Allow-Origin"]
    assert "X-Toy-Key" == response.headers["Access-Control-Allow-Headers"]
