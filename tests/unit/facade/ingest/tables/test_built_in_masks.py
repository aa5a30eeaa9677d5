"""What `mask_secrets` hides, what it leaves alone, and what it must not change. The lines are in `support/leaks.py`."""

import json
import re

import pytest

from common.query.conditions.condition_tree import Builtin
from common.query.error_tracking.classify_record import key_of
from common.query.records import service_and_host
from tests.support.bodies import MANY, chunk, collect, collect_chunks, messages, push, ship, upload
from tests.support.leaks import BEGIN, END, HARMLESS, KEY_LINES, LEAKS, MASK, ORDINARY, RANDOM, SECRET, masked, sent
from tests.support.tables import Answer, Having, Hidden, Stored, table

STAMP = "2025-12-30T04:00:00Z"
FILLER = [f"{STAMP} INFO order {number} paid" for number in range(MANY)]
SINGLE_LINES = [leak for leak in LEAKS if "\n" not in leak and not leak.startswith(" ")]


def on(request, **settings):
    return request.under(mask_secrets=True, **settings)


def with_fields(fields, expected, **settings):
    return on(messages([{"m": "a"} | fields], "msg_field=m"), **settings), Stored("a", fields=expected)


test_a_secret_is_masked_and_the_rest_of_its_line_stays = table(
    {"in a text": [(on(messages({"msg": sent(leak)})), masked(leak)) for leak in LEAKS]}
)

START = f"{STAMP} started"
APPENDED = f"{STAMP} password=hunter2\r\n".encode("utf-16-le")  # as by Windows PowerShell's >>
MIXED = f"{START}\n".encode() + APPENDED
WITH_NUL = "one\0two"

test_nuls_in_a_file_hide_no_secret = table(
    {
        "an upload": (on(upload(MIXED)), START, f"{STAMP} password={MASK}"),
        "a collected file, whose offsets count the NULs": (
            on(collect_chunks(chunk(MIXED))),
            START,
            f"{STAMP} password={MASK}",
            Answer(chunks=[{"taken": len(MIXED)}]),
        ),
        "a later chunk, which begins with the rest of a line end": (
            on(collect_chunks(chunk(b"\0" + APPENDED, head=MIXED, is_first=False))),
            f"{STAMP} password={MASK}",
        ),
        "other texts keep their NULs": [
            (on(request), WITH_NUL)
            for request in (
                messages({"msg": WITH_NUL}),
                collect({"msg": WITH_NUL}),
                collect(entries=[WITH_NUL]),
                upload(WITH_NUL, query="parse=none"),
            )
        ],
    }
)

test_a_doubtful_value_stays = table(
    {
        "in a text": [(on(messages({"msg": line})), line) for line in HARMLESS],
        "in a field": [
            with_fields(fields, fields)
            for fields in (
                {"tokens": 512, "token": 512, "password": "", "has_password": True, "PWD": "/home/app"},
                {"order_id": 4111111111111111, "trace_id": RANDOM, "next_page_token": RANDOM, "cookies.lang": "en"},
                {"pass": 2310, "wrong_password": 4021, "PWD": "/vol2/dump2025", "secret": "ec2-keys"},
            )
        ],
    }
)

test_a_field_is_masked_by_its_name = table(
    {
        "at any depth": with_fields(
            {"user": {"password": 123456, "id": 7}, "card": {"number": 4111111111111111}},
            {"user.password": MASK, "user.id": 7, "card.number": MASK},
        ),
        "a number, unless the name counts something": with_fields(
            {"password": 4821, "pin": 4821, "pin_code": 4821, "db_pass": 4821, "pwd": 4821, "pass": 482100},
            dict.fromkeys(("password", "pin", "pin_code", "db_pass", "pwd", "pass"), MASK),
        ),
        "a header keeps its scheme and its names": with_fields(
            {"authorization": f"Bearer {RANDOM}", "Cookie": f"a=1; sid={RANDOM}"},
            {"authorization": f"Bearer {MASK}", "Cookie": f"a=1; sid={MASK}"},
        ),
        "in a list": with_fields({"X-Api-Key": ["abcdef"]}, {"X-Api-Key": f'["{MASK}"]'}),
        "with its copies": (
            on(ship({"message": f"rejected {RANDOM}", "token": RANDOM})),
            Stored(f"rejected {MASK}", fields={"token": MASK}),
        ),
        "a label, which many records share": (
            on(push(*FILLER, labels={"dsn": "redis://:s3cret@db"})),
            *FILLER,
            Hidden("s3cret"),
        ),
        "a label of a short stream": (on(push("a", labels={"password": "s3cret"})), "a", Hidden("s3cret")),
        "metadata of a short stream": (on(push("a", metadata={"password": "s3cret"})), "a", Hidden("s3cret")),
        "metadata": (on(push(*FILLER, metadata={"password": "s3cret"})), *FILLER, Hidden("s3cret")),
    }
)


def in_wrapper(wrapper, line):
    return {"plain": f"{STAMP} ERROR {line}", "json": json.dumps({"time": STAMP, "level": "error", "msg": line})}[
        wrapper
    ]


@pytest.mark.sampled
@pytest.mark.parametrize("door", [upload, collect, push])
@pytest.mark.parametrize("wrapper", ["plain", "json"])
def test_no_secret_is_left_in_a_parsed_batch_and_each_record_keeps_its_time_level_and_service(log, door, wrapper):
    lines = [in_wrapper(wrapper, line) for line in [*map(sent, SINGLE_LINES), *HARMLESS[:9]]]
    plain = log.send(door(*lines)).records
    outcome = log.send(on(door(*lines)))

    assert len(lines) == len(outcome.records)
    for leak, message in zip(SINGLE_LINES, outcome.messages, strict=False):
        for secret in SECRET.findall(leak):
            assert secret in masked(leak) or secret not in message.msg + message.fields, leak
    assert plain[-9:] == [
        record._replace(key=other.key) for record, other in zip(outcome.records[-9:], plain[-9:], strict=True)
    ]
    for before, after in zip(plain, outcome.records, strict=True):
        assert before.time == after.time
        assert before.level == after.level
        assert service_of(before) == service_of(after)


@pytest.mark.parametrize("wrapper", ["plain", "json"])
def test_short_streams_of_a_push_are_masked_as_long_ones_are(log, wrapper):
    lines = [in_wrapper(wrapper, line) for line in [*map(sent, SINGLE_LINES), *HARMLESS[:9]]]

    singly = [record for line in lines for record in log.send(on(push(line))).records]

    assert [record.text for record in log.send(on(push(*lines * 2))).records] == [record.text for record in singly] * 2
    assert "hunter2" not in repr(singly)


@pytest.mark.parametrize("door", [upload, collect, push])
def test_lines_that_only_speak_of_secrets_keep_their_text_and_their_parsed_fields(log, door):
    lines = [line if line.startswith("{") else f"{STAMP} {line}" for line in ORDINARY] * 2

    plain = log.send(door(*lines)).records
    stored = log.send(on(door(*lines))).records

    assert len(lines) == len(stored)
    assert [(record.text, record.fields) for record in plain] == [(record.text, record.fields) for record in stored]


def service_of(record):
    return service_and_host.source_of(Builtin.SERVICE, record.text, record.fields)


test_masking_keeps_the_level_and_the_service = table(
    {
        "a service that is also the password": (
            on(ship({"message": "no postgres://a:billing-db-2@db", "service": "billing-db-2"})),
            Stored(f"no postgres://a:{MASK}@db", fields={"service": "billing-db-2"}),
        ),
        "a short password is not searched elsewhere": (
            on(upload("Dec 30 04:00:00 web postgres[7]: no postgres://postgres:postgres@db")),
            Stored(Having(f"postgres[7]: no postgres://postgres:{MASK}@db")),
        ),
        "a level near the end of the part that is searched": (
            on(messages({"msg": f"pw=abc {'.' * 115} ERROR boom"})),
            Stored(Having("pw=**1 "), level="error"),
        ),
        "a word beyond that part": (
            on(messages({"msg": f"token={RANDOM * 4} ERROR boom"})),
            Stored(Having(f"token={MASK}*"), level=None),
        ),
    }
)


def test_an_error_keeps_its_kind_if_its_secret_had_a_digit_and_no_bracket_or_was_in_a_url():
    leaks = [
        leak
        for leak in LEAKS
        if "://" in leak or all(re.fullmatch(r"[^(\[<]*\d[^(\[<]*", part) for part in SECRET.findall(leak))
    ]

    assert len(leaks) > len(LEAKS) / 2
    for leak in leaks:
        assert key_of(f"ERROR {sent(leak)}", {}) == key_of(f"ERROR {masked(leak)}", {})


def key_in(prefix):
    """The lines of a file with a private key, and what is stored of them."""
    lines = [BEGIN, *KEY_LINES, END, KEY_LINES[0]]
    stored = [BEGIN, *[MASK] * len(KEY_LINES), END, KEY_LINES[0]]
    return [prefix + line for line in lines], [prefix + line for line in stored]


test_a_private_key_is_masked_although_each_line_is_a_record = table(
    {
        f"{door.__name__} {before}": (on(door(*FILLER[:before], *lines)), *FILLER[:before], *stored)
        for lines, stored in [key_in(f"{STAMP} web deploy[7]: ")]
        for door in (upload, collect, push)
        for before in (0, MANY)
    }
)

HASH = "9fceb02d0ae598e95dc970b74767f19372d61af8"


def in_file(*lines):
    return [f"{STAMP} web deploy[7]: {line}" for line in lines]


test_only_the_lines_of_a_private_key_are_masked_with_it = table(
    {
        "a sentence about keys opens none": (
            on(upload(*in_file(f"expected {BEGIN} header", KEY_LINES[0]))),
            *in_file(f"expected {BEGIN} header", KEY_LINES[0]),
        ),
        "other records may come between its lines": (
            on(upload(*in_file(BEGIN, KEY_LINES[0], "----- done -----", f"commit {HASH}", KEY_LINES[1]))),
            *in_file(BEGIN, MASK, "----- done -----", f"commit {HASH}", MASK),
        ),
        "one that is cut off ends soon": (
            on(upload(*in_file(BEGIN), *FILLER, *in_file(KEY_LINES[0]))),
            *in_file(BEGIN),
            *FILLER,
            *in_file(KEY_LINES[0]),
        ),
    }
)

EXEMPT = {"mask_secrets_except": ("*share_token", "voucher")}
test_an_exempt_name_keeps_its_value = table(
    {
        "in a text": (
            on(messages({"msg": f"doc.shareToken={RANDOM} voucher: 4111 1111 1111 1111 pwd=abc"}), **EXEMPT),
            f"doc.shareToken={RANDOM} voucher: 4111 1111 1111 1111 pwd={MASK}",
        ),
        "in a field": with_fields(
            {"share_token": f"ghp_{RANDOM}", "pwd": "abc"}, {"share_token": f"ghp_{RANDOM}", "pwd": MASK}, **EXEMPT
        ),
        "unless the user's own masks name it": with_fields(
            {"share_token": RANDOM}, {"share_token": "[masked]"}, mask_keys=("*token",), **EXEMPT
        ),
    }
)

test_the_users_own_masks_work_as_without_the_built_in_ones = table(
    {
        "and both apply": (
            on(upload("token=7 password: a b", "redis://:s3cret@db"), mask_keys=("token", "password")),
            "token=[masked] password: [masked]",
            f"redis://:{MASK}@db",
        ),
        "off by default": (upload("password=hunter2"), "password=hunter2"),
    }
)
