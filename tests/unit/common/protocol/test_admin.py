"""Tests of common.protocol.admin: the report of a process, and the limits of its fields."""

import psutil
import pytest

from common import VERSION
from common.errors import InvalidMessageError
from common.protocol import codec
from common.protocol.admin import ConfirmedLimit, ConfirmLimits, Health, LeaseInfo, Leases, Report, report
from common.protocol.requests_and_replies import LookupResult, State


def test_a_report_has_the_start_and_the_version_of_this_process():
    """Unless the caller says otherwise, the state has lasted since the start of the process."""
    started_ms = int(1_000 * psutil.Process().create_time())
    expected = Report(
        service="registry", state=State.READY, version=VERSION, since_ms=started_ms, started_ms=started_ms
    )

    assert expected == report("registry", State.READY)


def test_a_report_has_the_fields_of_its_caller():
    """They replace the defaults, also the time since which the state has lasted."""
    made = report("logging-service", State.JOINING, since_ms=5, in_sync=("a:1",), reason="this node was fenced")

    assert 5 == made.since_ms
    assert ("a:1",) == made.in_sync
    assert "this node was fenced" == made.reason
    assert made.started_ms > made.since_ms


def test_a_time_must_not_be_nan():
    """Msgpack has NaN, which no comparison accepts or refuses."""
    leases = Leases(leases=(LeaseInfo("x", "a:1", True, True, True, float("nan")),), members=())
    with pytest.raises(InvalidMessageError, match="Expected `float` >= -1"):
        codec.decode_reply(codec.encode(leases))


def test_a_size_may_be_unknown_but_a_count_may_not_be_negative():
    """The size of a map that has never answered is -1; every process knows its own counts."""
    unknown = Report(service="logging-service", state=State.READY, entries=-1)
    negative = Report(service="logging-service", state=State.READY, messages=-1)

    assert unknown == codec.decode_reply(codec.encode(unknown))
    with pytest.raises(InvalidMessageError, match=r"Expected `int` >= 0 - at `\$\.messages`"):
        codec.decode_reply(codec.encode(negative))


def test_the_health_of_another_release_may_have_fewer_or_more_numbers():
    assert Health(5) == Health.of(LookupResult(name="health", values=("5",)))
    assert Health(5, 6, 7) == Health.of(LookupResult(name="health", values=("5", "6", "7", "later")))


def test_a_limit_that_no_configuration_may_have_cannot_be_confirmed():
    with pytest.raises(ValueError, match="retention_days"):
        ConfirmLimits(host="a:1", limits=(ConfirmedLimit("", "retention_days", 1e300),))
