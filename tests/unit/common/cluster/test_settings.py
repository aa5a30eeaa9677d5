"""Tests of common.cluster.settings: what hosts compare, and which settings apply if they differ."""

import pytest

from common import config
from common.cluster.settings import (
    ARCHIVE_URL,
    NO_ARCHIVE,
    differences,
    settings_in_force,
    shared_settings,
    why_not_join,
)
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
    [("drop", ["level=debug", "a=b"]), ("mask_fields", ["pin", "password"]), ("mask_patterns", ["x[0-9]+", "y[0-9]+"])],
)
def test_filters_are_compared_by_their_content_in_any_order(key, values):
    def shared(listed):
        return shared_settings(config.check({"topics": {"web": {key: listed}}}))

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
        {"storage": {"drop": ["healthz"]}},
        {"security": {"tokens": "tokens.toml"}},
        {"facade": {"tls_cert": "cert.pem", "tls_key": "key.pem"}},
        {"logs": {"texts": True}},
        {"limits": {"fields": 10}},
    ],
)
def test_hosts_notice_each_setting_on_which_they_must_agree(tables):
    assert shared_settings(config.Config()) != shared_settings(config.check(tables))


def test_other_spellings_and_paths_are_no_difference():
    first, second = (
        config.check({"archive": {"url": url}, "security": {"tokens": path}})
        for url, path in (("s3://logs/a", "a.toml"), ("s3://logs/a/", "b.toml"))
    )
    assert shared_settings(first) == shared_settings(second)
