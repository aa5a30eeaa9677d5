"""Tests of common.cluster.settings_comparison: what hosts compare, and which settings apply if they differ."""

import pytest

from common import config
from common.cluster.settings_comparison import (
    ARCHIVE_URL,
    DROP,
    MASKS,
    NO_ARCHIVE,
    NOT_SET,
    NOTIFY,
    ROLES,
    TOKENS,
    differences,
    format_limit,
    settings_in_force,
    why_not_join,
)
from common.cluster.topic_metrics import topic_metrics
from common.protocol.admin import ConfirmedLimit, TopicReport
from common.topics import TopicSettings


@pytest.mark.parametrize("key", ["retention_days", "retention_gb"])
@pytest.mark.parametrize(("limits", "expected"), [((3, 7, 5), 7), ((3, 0), 0), ((), 0)])
def test_the_most_generous_limit_is_in_force(key, limits, expected):
    assert expected == getattr(settings_in_force("audit", [TopicSettings(**{key: limit}) for limit in limits]), key)


def test_erasure_needs_all_hosts_except_in_the_default_topic():
    hosts = [TopicSettings(erasable=True), TopicSettings(erasable=False)]
    assert not settings_in_force("audit", hosts).erasable
    assert settings_in_force("audit", hosts[:1]).erasable
    assert settings_in_force("", hosts).erasable


def test_a_key_that_a_host_does_not_report_is_no_difference():
    (difference,) = differences({"old": {"a": "1"}, "new": {"a": "2", "b": "3"}, "newer": {"a": "2"}})
    assert "a" == difference.key
    assert {"1": ["old"], "2": ["new", "newer"]} == difference.addresses


@pytest.mark.parametrize(
    ("key", "values"),
    [("drop", ["level=debug", "a=b"]), ("mask_keys", ["pin", "password"]), ("mask_patterns", ["x[0-9]+", "y[0-9]+"])],
)
def test_filters_are_compared_by_their_content_in_any_order(key, values):
    def shared(listed):
        return config.check({"topics": {"web": {key: listed}}}).shared()

    assert shared(values) == shared(values[::-1])
    assert shared(values) != shared(values[:1])


@pytest.mark.parametrize(
    ("own", "cluster", "may_join"),
    [
        ("a", ["b"], False),
        (NO_ARCHIVE, ["b"], False),
        ("a", ["b", "a"], True),
        ("a", ["b", NO_ARCHIVE], True),
        ("a", [], True),
    ],
)
def test_a_new_host_must_be_able_to_read_the_archive_of_the_cluster(own, cluster, may_join):
    reason = why_not_join({ARCHIVE_URL: own}, [{}, *({ARCHIVE_URL: url} for url in cluster)])
    assert may_join == (reason == "")


@pytest.mark.parametrize(
    "tables",
    [
        {"archive": {"url": "s3://logs"}},
        {"storage": {"min_in_sync": 2}},
        {"storage": {"seal": False}},
        {"storage": {"detect_formats": False}},
        {"storage": {"drop": ["healthz"]}},
        {"security": {"tokens": "tokens.toml"}},
        {"facade": {"tls_cert": "cert.pem", "tls_key": "key.pem"}},
        {"logs": {"texts": True}},
        {"limits": {"fields": 10}},
    ],
)
def test_hosts_notice_each_setting_on_which_they_must_agree(tables):
    assert config.Config().shared() != config.check(tables).shared()


def test_other_spellings_and_paths_are_no_difference():
    first, second = (
        config.check({"archive": {"url": url}, "security": {"tokens": path}})
        for url, path in (("s3://logs/a", "a.toml"), ("s3://logs/a/", "b.toml"))
    )
    assert first.shared() == second.shared()


def test_hosts_compare_the_names_and_kinds_of_destinations_but_no_secrets():
    notify = {
        name: {"kind": kind, "url": "https://hooks.test/hunter2"} for name, kind in (("b", "slack"), ("a", "ntfy"))
    }
    shared = config.check({"notify": notify}).shared()
    assert "a (ntfy), b (slack)" == shared[NOTIFY]
    assert "hunter2" not in str(shared)
    assert {NOT_SET} == {shared[key] for key in (DROP, TOKENS)}
    assert ROLES not in shared


def test_hosts_compare_their_roles_and_whether_single_sign_on_is_set():
    def shared(digit, scope):
        roles = {"staff": {"groups": ["*"], "scopes": [scope], "topics": ["*"]}}
        return config.check({"sso": {"secret_sha256": digit * 64}, "roles": roles}).shared()

    assert shared("0", "read") == shared("1", "read")
    assert shared("0", "read")[ROLES] != shared("0", "admin")[ROLES]
    assert "set" == shared("0", "read")["[sso] secret_sha256"]


@pytest.mark.parametrize(("key", "changed"), [("drop", DROP), ("mask_keys", MASKS), ("mask_patterns", MASKS)])
def test_a_filter_differs_under_its_own_key_only(key, changed):
    hosts = {"plain": config.Config(), "filtering": config.check({"storage": {key: ["password"]}})}
    compared = differences({name: settings.shared() for name, settings in hosts.items()})
    assert [changed] == [difference.key for difference in compared]


def test_a_limit_is_spelled_as_the_command_takes_it():
    assert "retention_gb=50" == format_limit(ConfirmedLimit("", "retention_gb", 50.0))
    assert "debug.retention_days=0.5" == format_limit(ConfirmedLimit("debug", "retention_days", 0.5))


def test_the_metrics_of_topics_are_in_seconds_and_bytes_and_have_the_limits_in_force():
    in_force = TopicSettings(retention_days=2, retention_gb=3)
    reports = [
        TopicReport(topic=""),
        TopicReport(topic="web", messages=5, size_bytes=6, oldest_ms=7_500, in_force=in_force),
    ]
    values = {
        metric.name.removeprefix("threefold_topic_"): {
            sample.labels["topic"]: sample.value for sample in metric.samples
        }
        for metric in topic_metrics(reports)
    }
    assert {"default": 0, "web": 5} == values["messages"]
    assert {"default": 0, "web": 6} == values["bytes"]
    assert {"web": 7.5} == values["oldest_time_seconds"]
    assert {"default": 0, "web": 172_800} == values["retention_seconds"]
    assert {"default": 0, "web": 3e9} == values["retention_bytes"]
    assert [] == list(topic_metrics(reports[:1]))
