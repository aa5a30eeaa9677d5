"""Tests of the topics in the status, in its metrics and in `threefold status`."""

import shlex
from pathlib import Path

import msgspec
import pytest

from common import config
from common.cluster.settings_comparison import UNDECLARED, settings_in_force
from common.cluster.topic_metrics import topic_metrics
from common.config import TopicSettings
from common.protocol.admin import AbsentHost, Report, TopicReport
from common.protocol.requests_and_replies import State
from facade.status.metrics import FacadeMetrics
from facade.status.safety_and_warnings import full_disk_advice
from facade.status.topics import at_risk_until_ms, cluster_command, combined, plain_command, statuses, topic_warnings
from scripts.launcher.confirm_retention_options import parse_limits
from scripts.shared import output
from tests.support.facades.status_cluster import NODES, MemoryCluster, report
from tests.support.servers import metric_values

DEFAULT = TopicReport(topic="", messages=5, size_bytes=500, oldest_ms=1_000)
AUDIT = TopicReport(topic="audit", messages=2, size_bytes=200, oldest_ms=2_000, retention_days=400.0)
AUDIT_SECONDS = 'threefold_topic_retention_seconds{topic="audit"}'


def changed(report, **values):
    """A report with other values."""
    return msgspec.structs.replace(report, **values)


def absent(address="gone:1", *, is_known=True, is_confirmed=False, **settings):
    return AbsentHost(address=address, settings=TopicSettings(**settings), is_known=is_known, is_confirmed=is_confirmed)


def collected(*topics):
    """The collector of three nodes that report these topics and have asked each other, and its status as JSON."""
    cluster = MemoryCluster()

    def with_in_force(report):
        found = [next((other for other in own if other.topic == report.topic), None) for own in topics]
        hosts = [settings_of(other) if other and other.declared else UNDECLARED for other in found]
        hosts += [host.settings for host in report.absent]
        return changed(report, in_force=settings_in_force(report.topic, hosts))

    for address, own in zip(NODES, topics, strict=True):
        cluster.reports[address] = changed(cluster.reports[address], topics=(*map(with_in_force, own),), messages=7)
    return cluster.collector, msgspec.to_builtins(cluster.collector.status())


def settings_of(report):
    return msgspec.convert(report, TopicSettings, from_attributes=True)


def test_a_node_that_copies_files_does_not_switch_limits_off():
    """It reports no topics."""
    cluster = MemoryCluster()
    topics = (DEFAULT, changed(AUDIT, in_force=settings_of(AUDIT)))
    cluster.reports |= {address: changed(cluster.reports[address], topics=topics) for address in NODES}
    cluster.reports[NODES[2]] = Report(service="logging-service", state=State.JOINING, reason="it is copying")
    status = cluster.collector.status()

    assert [] == status.warnings
    assert [0, 400] == [topic.retention_days for topic in status.topics]


def test_the_status_and_the_metrics_show_each_topic(capsys):
    """The map is measured against `default`."""
    collector, status = collected(*3 * [(DEFAULT, AUDIT)])
    output.cluster(status, "table")

    assert "audit\t2\t200\t1970-01-01T00:00:02.000Z\t400\tnone\tyes" in capsys.readouterr().out.splitlines()
    assert ["default", "audit"] == [topic["name"] for topic in status["topics"]]
    assert [] == status["warnings"]
    assert 5 == status["hazelcast"]["messages"]
    assert b'threefold_topic_oldest_time_seconds{topic="audit"} 2.0' in FacadeMetrics(collector).text()


def test_without_topics_nothing_is_added():
    collector, status = collected(*3 * [(changed(DEFAULT, retention_days=30.0),)])

    assert "topics" not in status
    assert b"threefold_topic" not in FacadeMetrics(collector).text()
    assert 30 == collector.retention_days("")


@pytest.mark.parametrize(
    ("last", "words", "days"),
    [
        ((DEFAULT,), f"audit is missing from the configuration of {NODES[2]}: its messages are kept", 0),
        ((DEFAULT, changed(AUDIT, declared=False)), f"audit is missing from the configuration of {NODES[2]}", 0),
        ((DEFAULT, changed(AUDIT, retention_days=3.0)), f"3 at {NODES[2]}: the most generous limit, 400,", 400),
        ((DEFAULT, changed(AUDIT, retention_days=500.0)), "the most generous limit, 500, is in force", 500),
        ((DEFAULT, changed(AUDIT, retention_days=0.0)), f"but 0 at {NODES[2]}: nothing is removed by age", 0),
        ((DEFAULT, changed(AUDIT, erasable=False)), "[topics.audit] erasable is true at", 400),
        ((DEFAULT, changed(AUDIT, absent=(absent(retention_days=500),))), "of audit is 500, not 400", 500),
        ((DEFAULT, changed(AUDIT, absent=(absent(is_known=False),))), "unknown, so retention_days of audit is off", 0),
        ((DEFAULT, changed(AUDIT, absent=(absent(retention_days=3, erasable=False),))), "allow no erasure", 400),
        ((DEFAULT, AUDIT, *(TopicReport(topic=f"t{n}") for n in range(99))), "t3, t4 and 94 more are missing", 400),
        ((DEFAULT, AUDIT, TopicReport(topic="old", declared=False)), "old is stored, but missing from", 400),
    ],
)
def test_a_difference_is_a_warning_and_the_status_shows_the_limit_in_effect(last, words, days):
    """No message is at risk, so the cluster stays safe."""
    collector, status = collected((DEFAULT, AUDIT), (DEFAULT, AUDIT), last)
    (warning,) = status["warnings"]

    assert words in warning
    assert status["safe"] is True
    assert days == status["topics"][1]["retention_days"]
    assert days == collector.retention_days("audit")
    assert days * 86_400 == metric_values(FacadeMetrics(collector).text().decode())[AUDIT_SECONDS]


def test_limits_that_differ_are_only_a_warning_without_topics():
    """So a rolling restart that waits for a safe cluster can change them."""
    _, status = collected((DEFAULT,), (DEFAULT,), (changed(DEFAULT, retention_gb=1.0),))
    (warning,) = status["warnings"]

    assert status["safe"]
    assert warning.startswith("[storage] retention_gb")
    assert f"but 1 at {NODES[2]}: nothing is removed by size" in warning


def test_one_command_confirms_all_limits_that_wait_for_a_dead_host():
    """It leaves out the limits that apply anyway, and `threefold cluster` understands it."""
    default = changed(DEFAULT, retention_days=30.0, retention_gb=1e-05, absent=(absent(retention_days=30),))
    audit = changed(AUDIT, absent=(absent(retention_days=500, retention_gb=5),))
    _, status = collected(*3 * [(default, audit)])
    (warning,) = status["warnings"]
    *program, host, first, second = shlex.split(warning.split("`")[1])

    assert ["threefold", "cluster", "confirm-retention"] == program
    assert "gone:1" == host
    assert (("", "retention_gb", 1e-05), ("audit", "retention_days", 400)) == parse_limits(
        [first, second], ["", "audit"]
    )


@pytest.mark.parametrize(
    ("needs_clock", "is_confirmed", "commands"),
    [
        (True, False, ["threefold cluster confirm-retention gone:1 retention_days=30"]),
        (True, True, []),
        (False, False, []),
    ],
)
def test_a_dead_host_with_the_same_limit_matters_only_while_the_time_is_unconfirmed(
    needs_clock, is_confirmed, commands
):
    dead = absent(retention_days=30, is_confirmed=is_confirmed)
    _, status = collected(*3 * [(changed(DEFAULT, retention_days=30.0, absent=(dead,), needs_clock=needs_clock),)])

    assert commands == [warning.split("`")[1] for warning in status["warnings"]]


@pytest.mark.parametrize("has_archive", [False, True])
def test_with_an_archive_the_advice_for_a_full_disk_names_local_gb(has_archive):
    """Retention would remove the oldest messages, which may take no room on the disk."""
    cluster = MemoryCluster()
    full, roomy, _ = cluster.collector.status().logging_nodes
    nodes = [changed(full, free_bytes=0), changed(roomy, free_bytes=10**12)]
    reports = dict.fromkeys(NODES, report(problem="" if has_archive else None))
    advice = [f"at {full.address}, lower [archive] local_gb" in text for text in full_disk_advice(nodes, reports)]

    assert [True] * has_archive == advice


def test_retention_that_waits_is_a_warning():
    """It names the topic, the node and the reason."""
    _, status = collected((DEFAULT, AUDIT), (DEFAULT, AUDIT), (DEFAULT, changed(AUDIT, problem="no answer")))

    assert [f"retention of the topic audit waits at {NODES[2]}: no answer"] == status["warnings"]


def node_with(topic, state=State.READY, term=1):
    return Report(service="logging-service", state=state, term=term, topics=(topic,))


def test_the_figures_of_a_topic_come_from_the_ready_node_with_the_highest_term():
    nodes = {
        "joining": node_with(changed(AUDIT, messages=1), State.JOINING, term=9),
        "fenced": node_with(changed(AUDIT, messages=2, declared=False), term=1),
        "current": node_with(changed(AUDIT, messages=3), term=2),
    }
    (topic,) = combined(nodes)
    assert 3 == topic.messages
    assert topic.declared
    assert 0 == topic.retention_days, "one host lacks the topic"


def test_a_joining_node_that_has_not_asked_its_peers_switches_no_limit_off():
    nodes = {
        "joining": node_with(changed(AUDIT, in_force=UNDECLARED), State.JOINING),
        "ready": node_with(changed(AUDIT, in_force=settings_of(AUDIT))),
    }
    assert 400 == combined(nodes)[0].retention_days


def test_a_dead_host_that_forbids_erasures_is_named():
    topic = changed(AUDIT, in_force=UNDECLARED, absent=(absent(retention_days=400.0, erasable=False),))
    (warning,) = topic_warnings({"a:1": node_with(topic)}, plain_command)
    assert "gone:1 is down, and its last settings allow no erasure in the topic audit" in warning
    assert [] == list(
        topic_warnings({"a:1": node_with(topic), "gone:1": node_with(AUDIT, State.JOINING)}, plain_command)
    )


def test_a_suggested_command_finds_the_cluster_of_this_server():
    path, host = Path("/data/serve.toml"), config.check({"serve": {"host": "127.0.0.1:5000"}})
    assert "threefold cluster status --data /data" == cluster_command(host, path, ["status"])
    assert "threefold cluster --config /data/serve.toml status" == cluster_command(config.Config(), path, ["status"])


def test_the_metrics_of_a_topic_have_the_limits_in_force_in_base_units():
    topic = TopicReport(
        topic="audit",
        messages=2,
        size_bytes=3,
        retention_days=9.0,
        in_force=TopicSettings(retention_days=1.0, retention_gb=2.0),
    )
    values = {
        sample.name.removeprefix("threefold_topic_"): sample.value
        for metric in topic_metrics([topic])
        for sample in metric.samples
    }
    assert {"messages": 2, "bytes": 3, "retention_seconds": 86_400, "retention_bytes": 2e9} == values


def warnings_about(*topics):
    """The warnings if each of some nodes reports one of these topics."""
    nodes = {
        address: Report(service="logging-service", state=State.READY, topics=(topic,))
        for address, topic in zip(NODES, topics, strict=False)
    }
    return list(topic_warnings(nodes, plain_command))


def test_a_host_that_answers_is_not_called_down_by_an_older_view_of_its_peers():
    topic = changed(AUDIT, absent=(absent(NODES[1]),), in_force=settings_of(AUDIT))

    assert warnings_about(topic, changed(topic, absent=())) == []


def test_a_confirmation_in_the_name_of_a_dead_host_counts_only_once_all_nodes_know_it():
    def view(*, is_confirmed):
        host = absent(retention_days=400.0, is_confirmed=is_confirmed)
        return changed(AUDIT, absent=(host,), needs_clock=True, in_force=settings_of(AUDIT))

    assert len(warnings_about(view(is_confirmed=True), view(is_confirmed=False))) == 1
    assert warnings_about(view(is_confirmed=True), view(is_confirmed=True)) == []


def test_a_topic_is_declared_if_any_host_declares_it():
    _, status = collected((AUDIT,), (changed(AUDIT, declared=False),), (AUDIT,))

    assert status["topics"][0]["declared"] is True


def test_each_figure_and_setting_of_a_topic_has_its_place_in_the_status():
    empty, audit = statuses([TopicReport(topic=""), changed(AUDIT, retention_gb=5.0, erasable=False, declared=False)])
    assert empty.oldest == ""
    assert audit.retention_gb == 5
    assert not audit.erasable
    assert not audit.declared


def test_a_warning_explains_three_limits_and_its_command_confirms_all():
    topics = [TopicReport(topic=name, retention_days=1.0, retention_gb=2.0, absent=(absent(),)) for name in "ab"]
    topics = tuple(changed(topic, in_force=TopicSettings()) for topic in topics)
    (warning,) = topic_warnings({"a:1": Report(service="x", state=State.READY, topics=topics)}, plain_command)
    explanation, command, _ = warning.split("`")
    assert "its last settings keep more" in explanation
    assert explanation.count("is off") == 3
    assert "1 more" in explanation
    assert command.count("=") == 4


def test_a_dead_host_holds_up_nothing_that_the_running_hosts_do_not_want():
    topic = TopicReport(topic="a", erasable=False, needs_clock=True, absent=(absent(erasable=False),))
    assert warnings_about(changed(topic, in_force=settings_of(topic))) == []


def test_the_time_counts_as_confirmed_once_any_node_has_a_confirmation():
    waiting = changed(AUDIT, absent=(absent(retention_days=400.0),), needs_clock=True, in_force=settings_of(AUDIT))
    assert warnings_about(waiting, changed(waiting, needs_clock=False)) == []


def test_the_settings_of_a_dead_host_are_unknown_if_any_node_lacks_them():
    known = changed(AUDIT, absent=(absent(),), in_force=TopicSettings())
    (warning,) = warnings_about(known, changed(known, absent=(absent(is_known=False),)))
    assert "its settings are unknown" in warning


def test_while_no_node_is_ready_the_joining_ones_tell_the_limits_in_force():
    joining = node_with(changed(AUDIT, in_force=TopicSettings(retention_days=500.0)), State.JOINING)
    assert combined({"a:1": joining})[0].retention_days == 500


def test_no_limit_is_in_force_while_a_running_host_lacks_the_topic_whatever_its_peers_apply():
    applying = changed(AUDIT, in_force=settings_of(AUDIT))
    nodes = {"a:1": node_with(applying), "b:1": node_with(changed(applying, declared=False), State.JOINING)}
    (topic,) = combined(nodes)
    assert topic.retention_days == 0
    assert not topic.erasable


def test_a_limit_of_size_does_not_wait_for_the_time():
    topic = TopicReport(topic="a", retention_gb=2.0, needs_clock=True, absent=(absent(retention_gb=2.0),))
    assert warnings_about(changed(topic, in_force=settings_of(topic))) == []


@pytest.mark.parametrize(
    ("limit_gb", "size_bytes", "oldest_h", "until_h"),
    [(0, 10**9, 98, 0), (1, 4 * 10**8, 98, 0), (1, 6 * 10**8, 98, 99), (1, 10**9, 1, 76)],
)
def test_only_the_older_messages_of_a_filling_topic_are_at_risk(limit_gb, size_bytes, oldest_h, until_h):
    topic = changed(DEFAULT, retention_gb=limit_gb, size_bytes=size_bytes, oldest_ms=oldest_h * 3_600_000)
    assert until_h * 3_600_000 == at_risk_until_ms(topic, now_ms=100 * 3_600_000)
