"""The manual's masks hide secrets, and spare what is none."""

import json
import random
import re
from pathlib import Path

import pytest
import tomli

from common import config
from common.errors import ConfigError
from facade.ingest.filters.topic import Filters

DOCS = Path(__file__).parents[4] / "docs"
MANUAL = (DOCS / "use/mask-secrets.md").read_text() + (DOCS / "reference/drops-and-masks.md").read_text()
EXAMPLE = tomli.loads("\n".join(re.findall(r"(?m)^mask_\w+ = .*$", MANUAL)))
HARMLESS = [
    *re.search(r"stay whole:\n\n```text\n(.*?)\n```", MANUAL, re.DOTALL)[1].splitlines(),
    'ERROR Post "https://id.example/oauth/token": context deadline exceeded',
    "ERROR open /run/secrets/db_password: permission denied",
    "ERROR:shop.password_reset:mail to ann failed",
    "ERROR in password_reset: Exception on /login",
    "WARN [main] auth.token: token expired",
    "PasswordResetService: timeout",
    "INFO POST /oauth/token: 1234.56ms",
    "INFO POST /oauth/token: status=502",
]
DUMPS = [
    'array(1) {\n  ["password"]=>\n  string(10) "ä" }plum7"\n}',
    'object(User)#1 (1) {\n  ["password":"User":private]=>\n  string(5) "plum7"\n}',
    'array(1) {\n  ["token"]=>\n  array(1) {\n    [0]=>\n    string(5) "plum7"\n  }\n}',
    'array(1) {\n  ["user"]=>\n  array(1) {\n    ["email"]=>\n    string(5) "plum7"\n  }\n}',
]


def stored(system, lines, **settings):
    http = system.http(filters=Filters(config.check({"storage": settings or EXAMPLE}).filters))
    http.simulate_post("/v1/ingest", body="\n".join(lines).encode())
    messages = http.simulate_get("/v1/messages?limit=1000").json["messages"]
    assert messages
    return [(message["msg"], message.get("fields", {})) for message in messages]


def test_the_cause_of_an_error_survives(system):
    assert HARMLESS == [text for text, _ in stored(system, HARMLESS)]


def test_mask_fields_makes_no_exceptions(system):
    assert all("[masked]" in text for text, _ in stored(system, HARMLESS, mask_fields=EXAMPLE["mask_keys"]))


@pytest.mark.sampled
@pytest.mark.parametrize(
    "line",
    [
        "DEBUG password: my plum7",
        "DEBUG db_password: my plum7",
        "DEBUG db.password: plum7 is set",
        "DEBUG db.password: plum user: ada",
        "INFO password_hash: plum",
        "INFO password_confirmation: plum for user ann",
        "INFO PasswordManager: plum7",
        "DEBUG config.api_key: plum from env",
        "db.password: my plum7",
        "DEBUG headers.authorization: Bearer plum7",
        "ERROR PasswordResetService: wrong password=plum7",
        "GET /login?token=plum7",
        "GET /login/token=plum7",
        "clone https://x-access-token:plum7@example.org",
        "INFO /prod/db/password: plum7Xy9",
        "user/password: ada/plum7",
        '{"msg":"bad key plum7tart","api_key":"plum7tart"}',
        "GET /reset/plum7 failed for plum7",
        'time,user,password\n2026-01-01T00:00:00Z,ada,"a, plum"\n2026-01-01T00:00:00Z,ada,a plum,surplus',
        *DUMPS,
    ],
)
def test_a_secret_is_masked(system, line):
    assert "plum" not in repr(stored(system, [line]))


def test_mask_fields_also_finds_the_values_of_var_dump(system):
    assert "plum" not in repr(stored(system, DUMPS, mask_fields=EXAMPLE["mask_keys"]))


def test_a_short_value_is_masked_only_at_its_key(system):
    record = {"msg": "login failed", "service": "billing", "token": {"aud": "billing"}, "password_check": "failed"}

    ((text, fields),) = stored(system, [json.dumps(record)])

    assert "login failed" == text
    assert {"service": "billing", "token.aud": "[masked]", "password_check": "[masked]"} == fields


def test_a_short_value_without_a_key_is_masked_in_its_line(system):
    line = '1.2.3.4 - plum [30/Dec/2025:04:00:00 +0000] "GET / HTTP/1.1" 200 2'

    assert "plum" not in repr(stored(system, [line], mask_keys=["user"]))


def test_card_numbers_are_masked_and_fractions_are_not(system):
    cards = ["4111111111111111", "card 4111-1111-1111-1111 5500 0000 0000 0004", "no.4111111111111111"]
    chance = random.Random(1)
    timings = [f"took={chance.random()}" for _ in range(100)]

    texts = [text for text, _ in stored(system, cards + timings)]

    assert ["[masked]", "card [masked] [masked]", "no.[masked]", *timings] == texts


def test_both_settings_together_are_refused():
    with pytest.raises(ConfigError, match="both"):
        config.check({"storage": {"mask_keys": ["a"], "mask_fields": ["b"]}})
