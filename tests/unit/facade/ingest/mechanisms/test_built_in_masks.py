"""The built-in masks take linear time, and their clues rule out no secret."""

import json
import time
from urllib.parse import quote

import pytest

from facade.ingest.filters.builtin.masker import BuiltInMasker
from facade.ingest.filters.builtin.masks import BuiltInMasks
from facade.ingest.records import DecodedBatch, LogRecord
from tests.support.leaks import BEGIN, HARMLESS, LEAKS, RANDOM, SECRET, masked, sent

MASKS = BuiltInMasks()


def masked_text(text):
    return BuiltInMasker(MASKS, {}).masked(LogRecord(text, {})).text


@pytest.mark.parametrize(
    ("escaped", "lines"),
    [
        (json.dumps, LEAKS),
        (lambda text: json.dumps({"log": json.dumps({"m": text})}), LEAKS),
        (quote, [leak for leak in LEAKS if "=«" in leak or "://" in leak]),  # what a URL may carry in its query
    ],
    ids=["JSON", "nested JSON", "URL"],
)
def test_a_secret_is_found_behind_escapes(escaped, lines):
    def is_leaked(leak):
        text = masked_text(escaped(sent(leak)))
        return any(
            secret.isalnum() and secret not in masked(leak) and secret in text for secret in SECRET.findall(leak)
        )

    assert [] == list(filter(is_leaked, lines))


def test_a_batch_is_masked_as_its_records_are():
    lines = [*HARMLESS, *map(sent, LEAKS)]
    records = [LogRecord(line, {}) for line in lines] + [LogRecord("a", {"note": line}) for line in lines]

    singly = list(map(BuiltInMasker(MASKS, {}).masked, records))

    assert singly == list(BuiltInMasker(MASKS, {}).masked_items([DecodedBatch.of(records)]))


@pytest.mark.parametrize("odd", ["\ud800", 10**30, float("nan"), "a\nb\u2028"])
def test_an_odd_value_hides_no_secret_of_its_batch(odd):
    batch = DecodedBatch.of([LogRecord("a", {"odd": odd}), LogRecord("b", {"password": "hunter2"})])

    _, record = BuiltInMasker(MASKS, {}).masked_items([batch])

    assert "hunter2" not in record.fields["password"]


def test_a_batch_without_secrets_is_passed_on_as_it_is():
    batch = DecodedBatch.of([LogRecord(line, {"n": 1}) for line in HARMLESS])

    (result,) = BuiltInMasker(MASKS, {}).masked_items([batch])

    assert result is batch


def test_a_member_that_its_program_has_emptied_is_no_clue():
    line = json.dumps({"Cookie": ["REDACTED"], "token": None, "secret": "", "password": "[FILTERED]", "n": 1})

    assert not MASKS.may_match(line)
    assert not MASKS.may_match(json.dumps({"log": line}))
    assert MASKS.may_match('{"token":null,"password":["","a"]}')


REPEATED = [
    *(
        "password=",
        "password=x ",
        "PWD=/a",
        "token=[a ",
        'token="',
        "token: a ",
        "mysql  -x ",
        "mysql ",
        "pw=[aaaa ",
        '"api":{',
        f"{BEGIN} {RANDOM * 2} ",
        "a password: b ",
        "TokenService:",
        "<password>",
        "a.",
    ),
    *(
        "--password ",
        "Cookie: a=b; ",
        "Cookie:",
        "Authorization: Digest a=",
        "://a:",
        "a://b:c@d ",
        "mysql -",
        "curl -u ",
    ),
    *(
        "eyJaaaaaaaa",
        "eyJaaaaaaaa.",
        "ghp_aaaaaaaa",
        "Bearer ",
        "4111 ",
        "card 4111111111111111 ",
        BEGIN,
        '["password",',
    ),
    *(
        "password is a1",
        f"token={RANDOM}&",
        "identified by '",
        '"token"]=>\narray(1) {',
        'name="token"\n\n',
        "pw=1@tcp(",
    ),
]


@pytest.mark.slow
@pytest.mark.parametrize("piece", REPEATED)
def test_the_time_is_linear_in_the_length_of_a_line(piece):
    def seconds(length):
        text = "password=a1 " + piece * (length // len(piece))
        times = []
        for _ in range(3):
            started = time.process_time()
            masked_text(text)
            times.append(time.process_time() - started)
        return min(times)

    # Sixteen times the length would take 256 times as long if the time were quadratic.
    assert seconds(65_536) < 64 * seconds(4_096) + 0.02
