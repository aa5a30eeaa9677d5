"""Tests of the topics in the status, in its metrics and in `threefold status`."""

import msgspec
import pytest

from common import config
from common.cluster.identity import profile_of
from common.protocol.admin import Report, TopicReport
from common.protocol.messages import State
from facade.status.metrics import FacadeMetrics
from scripts.shared import output
from tests.unit.facade.status.test_collector import NODES, MemoryCluster

DEFAULT = TopicReport(topic="", messages=5, size_bytes=500, oldest_ms=1_000)
AUDIT = TopicReport(topic="audit", messages=2, size_bytes=200, oldest_ms=2_000, retention_days=400.0)


def changed(report, **values):
    """A report with other values."""
    return msgspec.structs.replace(report, **values)


def collected(*topics, last_storage=None):
    """The collector of three nodes that report these topics, and its status as JSON."""
    cluster = MemoryCluster()
    for address, own, storage in zip(NODES, topics, [{}, {}, last_storage or {}], strict=True):
        profile = profile_of(config.check({"storage": storage}))
        cluster.reports[address] = changed(cluster.reports[address], topics=own, profile=profile, messages=7)
    return cluster.collector, msgspec.to_builtins(cluster.collector.status())


def test_a_node_that_copies_files_is_not_taken_for_an_earlier_version():
    """It reports no topics either."""
    cluster = MemoryCluster()
    cluster.reports |= {address: changed(cluster.reports[address], topics=(DEFAULT, AUDIT)) for address in NODES}
    cluster.reports[NODES[2]] = Report(service="logging-service", state=State.JOINING, reason="it is copying")
    status = cluster.collector.status()

    assert "upgraded" not in str(status.warnings)
    assert [0, 400] == [topic.retention_days for topic in status.topics]


def test_the_status_and_the_metrics_show_each_topic(capsys):
    """The map is measured against `default`."""
    collector, status = collected(*3 * [(DEFAULT, AUDIT)])
    output.cluster(status, "table")

    assert "audit\t2\t200\t1970-01-01T00:00:02.000Z\t400\tnone\tyes" in capsys.readouterr().out.splitlines()
    assert (["default", "audit"], []) == ([topic["name"] for topic in status["topics"]], status["warnings"])
    assert 5 == status["hazelcast"]["messages"]
    assert b'threefold_topic_oldest_time_seconds{topic="audit"} 2.0' in FacadeMetrics(collector).text()


def test_without_topics_nothing_is_added():
    """Limits that differ are not safe while nodes of 0.3.0 run."""
    collector, status = collected(*3 * [(DEFAULT,)], last_storage={"retention_days": 1})

    assert ("topics" not in status, False) == (True, status["safe"])
    assert "an earlier version deletes" in status["reason"]
    assert b"threefold_topic" not in FacadeMetrics(collector).text()


@pytest.mark.parametrize(
    ("last", "words", "days"),
    [
        ((DEFAULT,), f"audit is missing from the configuration of {NODES[2]}: its messages are kept", 0),
        ((DEFAULT, changed(AUDIT, declared=False)), f"audit is missing from the configuration of {NODES[2]}", 0),
        ((DEFAULT, changed(AUDIT, retention_days=3.0)), f"but 3 at {NODES[2]}: nothing is removed by age", 0),
        ((DEFAULT, changed(AUDIT, erasable=False)), "[topics.audit] erasable is true at", 400),
        ((DEFAULT, changed(AUDIT, dissenters=("gone:1",), disputed=("retention_days",))), "settings at gone:1", 0),
        ((DEFAULT, changed(AUDIT, dissenters=("gone:1",), disputed=("retention_gb",))), "settings at gone:1", 400),
        ((DEFAULT, AUDIT, *(TopicReport(topic=f"t{n}") for n in range(99))), "t3, t4 and 94 more are missing", 400),
        ((DEFAULT, AUDIT, TopicReport(topic="old", declared=False)), "old is stored, but missing from", 400),
    ],
)
def test_a_difference_is_a_warning_and_the_status_shows_the_limit_in_effect(last, words, days):
    """No message is at risk, so the cluster stays safe."""
    _, status = collected((DEFAULT, AUDIT), (DEFAULT, AUDIT), last)
    (warning,) = status["warnings"]

    assert words in warning
    assert (True, days) == (status["safe"], status["topics"][1]["retention_days"])


def test_with_topics_a_stricter_limit_of_default_deletes_nothing():
    """The warning says so."""
    stricter = (changed(DEFAULT, retention_days=1.0), AUDIT)
    _, status = collected((DEFAULT, AUDIT), (DEFAULT, AUDIT), stricter, last_storage={"retention_days": 1})
    (warning,) = status["warnings"]

    assert (True, True, True) == (
        status["safe"],
        "[storage] retention_days" in warning,
        "nothing is removed" in warning,
    )


def test_limits_that_differ_are_only_a_warning_without_topics():
    """So a rolling restart that waits for a safe cluster can change them."""
    usual = changed(DEFAULT, problem="")
    _, status = collected((usual,), (usual,), (changed(usual, retention_gb=1.0),), last_storage={"retention_gb": 1})
    (warning,) = status["warnings"]

    assert (True, True) == (status["safe"], f"but 1 at {NODES[2]}: nothing is removed by size" in warning)


def test_retention_that_waits_is_a_warning():
    """It names the topic, the node and the reason."""
    _, status = collected((DEFAULT, AUDIT), (DEFAULT, AUDIT), (DEFAULT, changed(AUDIT, problem="no answer")))

    assert [f"retention of the topic audit waits at {NODES[2]}: no answer"] == status["warnings"]
