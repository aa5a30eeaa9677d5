"""The status names each key in which the hosts differ, and reveals no secret."""

import re
import tomllib

import pytest
from msgspec.structs import replace

from common import config
from common.cluster.process_cluster_id import profile_of
from common.config.settings_shared_by_hosts import SecretSources, compared_values
from facade.status.differing_settings import MOST_WARNINGS, setting_warnings

SERVED = 'serve.host = "10.0.0.1:5000"\nsecurity.keys = "keys"\n'
OLD, NEW = "https://chat.example/SECRET-old", "https://chat.example/SECRET-new"


def ops(keys):
    return f'notify.ops = {{kind = "webhook", {keys}}}\n'


@pytest.fixture
def profile(tmp_path):
    (tmp_path / "old").write_text(f"{OLD}\n")
    (tmp_path / "new").write_text(NEW)

    def profile(text, base=SERVED):
        settings = config.check(tomllib.loads(base + text))
        return replace(profile_of(settings), values=compared_values(settings, SecretSources(tmp_path, {"NEW": NEW})))

    return profile


@pytest.mark.parametrize(
    ("usual", "other", "key"),
    [
        (ops('url_file = "new"'), ops('url_file = "old"'), "[notify.ops] url"),
        (ops('url_file = "new"'), ops('url_file = "missing"'), "[notify.ops] url"),
        (ops('url_env = "NEW", token_file = "new"'), ops('url_env = "NEW", token_file = "old"'), "[notify.ops] token"),
        (ops('url_env = "NEW"'), "", "[notify]"),
        (f'alerts.heartbeat_url = "{NEW}"', "", "[alerts] heartbeat_url"),
        ('storage.mask_keys = ["pin"]', "", "c differs in the key [storage] mask_keys from a and b: some hosts store"),
        ("storage.mask_secrets = false", "", "the key [storage] mask_secrets"),
        ('topics.web.drop = ["healthz"]', "", "the key [topics.web] drop"),
        ("limits.queued = 10", "", "[limits] queued is 10 at a and b, but 256 at c"),
        ("limits.fields = 10", "", "[limits] fields"),
        ('facade.loki_labels = ["app"]', "", "[facade] loki_labels"),
    ],
)
def test_a_difference_is_one_warning_with_its_key_and_hosts(profile, usual, other, key):
    (warning,) = setting_warnings({"a": profile(usual), "b": profile(usual), "c": profile(other)})

    assert key in warning
    assert re.search("at a and b, but .* at c|^c differs in .* from a and b", warning)
    assert "SECRET" not in warning


def test_not_even_the_digest_of_a_secret_is_shown(profile):
    profiles = {"a": profile(ops('url_file = "new"')), "b": profile(ops('url_file = "old"'))}

    assert "SECRET" not in str(profiles)
    assert "is one value at a, but another at b" in next(setting_warnings(profiles))


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (ops('url_file = "new"'), ops('url_env = "NEW"')),
        (ops('url_file = "new"'), ops(f'url = "{NEW}"')),
        ('storage.mask_keys = ["a", "b"]', 'storage.mask_keys = ["b", "a"]'),
        ('facade = {address = "127.0.0.1:80", workers = 2}\nmemory.budget_mb = 900\narchive.local_gb = 1', ""),
        ("storage.retention_days = 3", ""),  # The warnings about topics cover this one.
    ],
)
def test_other_spellings_and_the_settings_of_one_machine_are_no_difference(profile, first, second):
    assert list(setting_warnings({"a": profile(first), "b": profile(second)})) == []


def test_a_host_on_an_earlier_release_is_no_difference(profile):
    current = profile(ops('url_file = "new"') + "limits.queued = 10")

    assert list(setting_warnings({"a": current, "b": replace(current, values={})})) == []


def test_a_node_that_anybody_can_ask_reports_nothing_about_a_password(profile):
    text = ops('url_file = "new", user = "ann", password_file = "old"')

    assert "[notify.ops] password" in profile(text).values
    assert "[notify.ops] password" not in profile(text, base="").values


def test_many_differences_are_summarised(profile):
    first, second = ("".join(ops(f'url = "{url}"').replace("ops", f"n{n}") for n in range(100)) for url in (OLD, NEW))

    assert len(list(setting_warnings({"a": profile(first), "b": profile(second)}))) == MOST_WARNINGS + 1
