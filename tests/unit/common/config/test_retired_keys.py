"""The settings of every release still load."""

import subprocess
import sys

import pytest
import tomlkit
from msgspec import json

from common import config
from common.config.migrations import retired_keys
from common.config.settings_shared_by_hosts import SecretSources, compared_values
from common.errors import ConfigError
from common.protocol.cluster_identity import Profile
from facade.status.differing_settings import setting_warnings
from scripts.launcher.lock_and_config_files import write_config
from tests.support.versions import PREVIOUS, RELEASES, checkout_of

RETIRED = "[storage]\nallow_rollback = false\nhot_messages = 2000\nretention_days = 3\n"
NAMED_TABLES = {
    "topics": "[topics.audit]\nretention_days = 1\n",
    "notify": '[notify.ops]\nkind = "webhook"\nurl = "http://127.0.0.1:9/"\n',
    "formats": '[formats.shop]\nbase = "haproxy"\nservices = ["shop"]\n',
}
# Prints every key that a release has, with its value in that release's config.toml or its default.
ALL_KEYS = f"""
import pathlib, msgspec
from common import config
named = (text for name, text in {NAMED_TABLES!r}.items() if name in config.Config.__struct_fields__)
file = pathlib.Path("all.toml")
file.write_text(pathlib.Path("config.toml").read_text() + "".join(named))
print(msgspec.json.encode(config.load(file)).decode())
"""
COMPARED = """
import json, pathlib, sys
from common import config
from common.config.settings_shared_by_hosts import SecretSources, compared_values
loaded = [config.load(pathlib.Path(file)) for file in sys.argv[1:]]
print(json.dumps([[each.shared(), compared_values(each, SecretSources(pathlib.Path(), {}))] for each in loaded]))
"""


@pytest.fixture(scope="module")
def previous_release(tmp_path_factory):
    return checkout_of(PREVIOUS, tmp_path_factory.mktemp("previous"))


def output_of(checkout, *program):
    return json.decode(subprocess.check_output([sys.executable, "-c", *program], cwd=checkout))


@pytest.mark.parametrize("name", ["config.toml", "serve.toml"])
def test_a_file_with_retired_keys_loads_and_is_left_alone(tmp_path, name):
    text = f"{RETIRED}drop_whole_entries = true\n[facade]\nloki_prefer_collector = false\n"
    (file := tmp_path / name).write_text(text)

    assert config.check({"storage": {"retention_days": 3}}) == config.load(file)
    assert text == file.read_text()


def test_the_variables_of_retired_keys_are_accepted():
    environ = {"THREEFOLD_STORAGE__HOT_MESSAGES": "2000", "threefold_storage__allow_rollback": "false"}

    assert config.load() == config.load(environ=environ)


def test_a_retired_key_is_unknown_in_a_table_that_never_had_it():
    with pytest.raises(ConfigError, match="unknown key"):
        config.check({"topics": {"audit": {"hot_messages": 2_000}}})


def test_mask_fields_become_strict_names_in_every_table():
    tables = {"storage": {"mask_fields": ["a"]}, "topics": {"web": {"mask_fields": ["b"], "mask_keys": ["c"]}}}

    filters = config.check(tables).filters

    assert ("a!",) == filters[""].mask_keys
    assert ("c", "b!", "a!") == filters["web"].mask_keys


@pytest.mark.parametrize("text", ["a, b", '["a", "b"]'])
def test_the_variable_of_mask_fields_is_converted(text):
    environ = {"THREEFOLD_STORAGE__MASK_FIELDS": text, "THREEFOLD_STORAGE__MASKS_FOR_ALL_TOPICS": "false"}

    assert ("a!", "b!") == config.load(environ=environ).storage.mask_keys


@pytest.mark.parametrize("value", [7, [7]])
def test_a_wrong_value_of_mask_fields_is_reported_under_that_name(value):
    with pytest.raises(ConfigError, match=r"\[storage\] mask_fields"):
        config.check({"storage": {"mask_fields": value}})


def test_a_row_can_map_the_key_of_each_topic_to_another(monkeypatch):
    row = retired_keys.RetiredKey("topics.*", "weeks", lambda weeks, _table: {"retention_days": 7 * weeks})
    monkeypatch.setattr(retired_keys, "RETIRED_KEYS", [row])

    assert 14 == config.check({"topics": {"audit": {"weeks": 2}}}).topics["audit"].retention_days


@pytest.mark.slow
@pytest.mark.parametrize("release", RELEASES)
def test_the_examples_and_every_key_of_a_release_load(tmp_path, release):
    checkout = checkout_of(RELEASES[release], tmp_path)
    tables = output_of(checkout, ALL_KEYS)
    (every_key := tmp_path / "config.toml").write_text(tomlkit.dumps(tables))

    for file in (*checkout.rglob("config.toml"), *checkout.rglob("default.toml")):
        config.load(file)
    assert tables["storage"]["retention_days"] == config.load(every_key).storage.retention_days


@pytest.mark.slow
@pytest.mark.parametrize(
    "masks",
    [
        "",
        'mask_secrets = false\nmask_fields = ["a-b", "a"]',
        'mask_keys = ["a"]\nmask_patterns = ["x[0-9]"]\n[topics.web]\nmask_fields = ["b"]\n[topics.audit]',
    ],
)
def test_the_previous_release_sees_no_difference_in_config_toml_or_serve_toml(tmp_path, previous_release, masks):
    (file := tmp_path / "config.toml").write_text(f'{RETIRED}drop = ["noise"]\n{masks}')
    settings = config.load(file)
    values = compared_values(settings, SecretSources(tmp_path, {}))
    served = write_config(tmp_path, settings)
    assert settings == config.load(served)

    (previous_summary, previous_values), (served_summary, _) = output_of(previous_release, COMPARED, file, served)
    profiles = {
        "old": Profile(name="old", settings=previous_summary, values=previous_values),
        "new": Profile(name="new", settings=settings.shared(), values=values),
    }

    assert [] == list(setting_warnings(profiles))
    assert settings.shared() == served_summary
