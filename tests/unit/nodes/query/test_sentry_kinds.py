"""Sentry's events have the same kinds in a segment as one by one, also among other records with their fields."""

from collections import Counter

from common.protocol.log_message import fields_of
from common.query.error_tracking import classify_record
from common.query.error_tracking import sentry_fields as names
from tests.support.nodes.shortcuts import START_S
from tests.support.nodes.stored_kinds import empty_log
from tests.unit.nodes.query.small_logs import message

TRACE = "TypeError: no cart {}\n    at total (/app/cart.js:3:43)"
EARLIER = "OSError: no route {}\n    at send (/app/mail.js:3:43)"


def records(number):
    """A log, a message, an exception, a template, a check-in, and two fingerprints. Most mention another error."""
    log = {"level": "error", f"{names.EXTRA}.last": EARLIER.format(number)}
    plain = log | {names.FINGERPRINT: "{{ default }}", names.PLATFORM: "node"}
    raised = plain | {names.STACKTRACE: TRACE.format(number), names.FRAME: "pay.js:pay"}
    return [
        log,
        plain,
        raised,
        raised | {names.MONITOR: "job", names.CHECK_IN_STATUS: "error"},
        plain | {names.TEMPLATE: "cannot bill the order %s"},
        {"level": "error", names.MONITOR: f"job-{number % 2}", names.CHECK_IN_STATUS: "error"},
        plain | {names.FINGERPRINT: f"shard {number % 2}"},
        raised | {names.FINGERPRINT: f"{{{{ default }}}}, shard {number % 2}"},
    ]


def test_a_scan_agrees_with_single_records():
    messages = [
        message("unpaid", ms=1_000 * START_S + number, **fields) for number in range(30) for fields in records(number)
    ]
    expected = Counter(
        classify_record.spelled(classify_record.key_of(each.msg, fields_of(each.fields))) for each in messages
    )
    assert 10 == len(expected)
    with empty_log(0) as log:
        log.system.store(messages)
        log.seal()
        assert expected == dict(log.ask("/v1/table", {"q": "level>=error | stats count() by @record(kind)"})["rows"])
