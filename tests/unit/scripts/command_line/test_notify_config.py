"""Tests of `[notify.NAME]` and `[alerts]`: their errors, and what commands show and write of them."""

import functools
import os
import sys

import pytest
import tomli
from click.testing import CliRunner

import common.alerts.destinations.kinds
from common import config
from common.alerts.destinations import catalog
from common.cluster.settings_comparison import differences
from common.config.notify_reloading import DestinationKinds, LiveConfig
from common.errors import ConfigError, FatalError
from nodes.alerts.destinations import Destinations
from scripts.command_line.admin import config as command
from scripts.launcher import lock_and_config_files
from scripts.launcher.reload_alert_destinations import NotifyRelay

PRIVATE = "s3cr3t"
URL = f"http://127.0.0.1:9/{PRIVATE}"
SLACK = f'[notify.ops]\nkind = "slack"\nurl = "{URL}"\n'
WEBHOOK = SLACK.replace("slack", "webhook")
EMAIL = '[notify.ops]\nkind = "email"\nurl = "smtp://127.0.0.1:9"\n'


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (f'[notify.ops]\nurl = "{URL}"', "[notify.ops] has no kind: it must be alertmanager or discord"),
        (SLACK.replace("slack", "fax"), "kind is 'fax'"),
        (SLACK.replace("slack", "pagerduty"), "needs token_file or token_env"),
        (SLACK.replace("slack", "telegram") + 'token_env = "T"', "needs chat_id"),
        (SLACK.replace("slack", "telegram") + "chat_id = true", "chat_id is"),
        (SLACK + "summaries = true", "summaries, which the kind slack does not use"),
        (SLACK + "chat_id = -100", "chat_id, which the kind slack does not use"),
        (f'[notify]\nurl = "{URL}"', "[notify.NAME]"),
        ('[notify.ops]\nkind = "ntfy"', "needs url, url_file or url_env"),
        (SLACK + 'url_env = "URL"', "both url and url_env"),
        (SLACK.replace("url", "url_env"), "url_env must be the name of a variable"),
        (SLACK.replace("url", "url_file"), "url_file must be the path of a file"),
        (WEBHOOK + 'token_env = "THREEFOLD_TOKEN"', "does not begin with THREEFOLD_"),
        (SLACK.replace("http:", "file:"), "must begin with https:// or http://"),
        (SLACK.replace(":9", ":x"), "invalid host or port"),
        (SLACK.replace(":9/", ":9/ "), "has a space"),
        (SLACK.replace("//", f"//u:{PRIVATE}@"), "must not contain a user"),
        (SLACK.replace(f'"{URL}"', f'["{URL}"]'), "it must be a text"),
        (SLACK.replace(f'"{URL}"', URL), "not valid TOML"),
        (WEBHOOK + f'token = "{PRIVATE}"', "did you mean 'token_"),
        (SLACK + 'token_env = "T"', "token_env, which the kind slack does not use"),
        (WEBHOOK + 'to = "a@example.org"', "to, which the kind webhook does not use"),
        (WEBHOOK + 'user = "u"', "both user and password_file"),
        (WEBHOOK + 'user = "u"\npassword_env = "P"\ntoken_env = "T"', "both token_env and password_env"),
        (EMAIL, "needs from and to"),
        (EMAIL + 'to = ["ops"]', "an e-mail address, such as"),
        (f'[alerts]\nheartbeat_url = "{PRIVATE}"', "[alerts] heartbeat_url must begin"),
        ('[alerts]\npublic_url = "https://example.org/?a"', "no query"),
    ],
    ids=lambda value: value[-20:].replace(PRIVATE, ""),
)
def test_a_wrong_table_is_explained_without_its_secret(tmp_path, text, reason):
    """The error names the key, and what is right."""
    (tmp_path / "config.toml").write_text(text)
    with pytest.raises(ConfigError) as caught:
        config.load(tmp_path / "config.toml")

    assert reason in str(caught.value)
    assert PRIVATE not in str(caught.value)


NEW_KIND = """
from common.alerts.destinations.notification_content import Post
from common.alerts.destinations.service_interface import DeliveryLimits, OwnKeys, Service

class Keys(OwnKeys):
    room: int = 0

    def problem(self):
        return "" if self.room else "needs room"

SERVICE = Service(lambda envelope: Post(envelope.url, b""), len, DeliveryLimits(burst=7), keys=Keys)
"""


@pytest.fixture
def pigeon(tmp_path, monkeypatch):
    """A valid table of a kind that only one new file defines."""
    (tmp_path / "pigeon.py").write_text(NEW_KIND)
    package = common.alerts.destinations.kinds
    monkeypatch.setattr(package, "__path__", [*package.__path__, str(tmp_path)])
    for cached in (catalog.services, catalog.settings_type):
        monkeypatch.setattr(catalog, cached.__name__, functools.cache(cached.__wrapped__))
    yield {"kind": "pigeon", "url": URL, "room": 5}
    sys.modules.pop(f"{package.__name__}.pigeon", None)


def test_a_new_kind_is_one_file_and_refuses_the_keys_that_it_does_not_declare(pigeon, tmp_path):
    settings = config.check({"notify": {"ops": pigeon}})

    assert 7 == Destinations(settings, tmp_path).limits("ops").burst
    assert {"ops": pigeon} == config.tables_in(lock_and_config_files.write_config(tmp_path, settings))["notify"]
    for keys, reason in [
        ({"token_env": "T"}, "token_env, which the kind pigeon does not use"),
        ({"user": "u", "password_env": "P"}, "password_env, which the kind pigeon does not use"),
        ({"chat_id": 7}, "chat_id, which the kind pigeon does not use"),
        ({"kind": "slack"}, "room, which the kind slack does not use"),
        ({"rom": 5}, "did you mean 'room'"),
        ({"room": "attic"}, "must be a whole number"),
        ({"room": 0}, "needs room"),
    ]:
        with pytest.raises(ConfigError, match=reason):
            config.check({"notify": {"ops": pigeon | keys}})


def test_commands_show_no_url_and_check_the_secrets(tmp_path):
    """`config check` reads the files, relative to the configuration."""
    path = tmp_path / "config.toml"
    path.write_text(f'{WEBHOOK}token_file = "token"\n[alerts]\nheartbeat_url = "{URL}"')

    def run(name):
        return CliRunner().invoke(command.main, [name, "--config", str(path)])

    assert "[notify.ops] url" in run("show").output
    assert PRIVATE not in run("show").output
    assert "token_file of [notify.ops]" in str(run("check").exception)
    (tmp_path / "token").write_text(PRIVATE)
    assert 0 == run("check").exit_code


def test_serve_writes_settings_only_if_they_are_used(tmp_path):
    """An earlier release would refuse them after a rollback."""
    text = f'{EMAIL}from = "a@example.org"\nto = "b@example.org"\n[alerts]\nheartbeat_url = "{URL}"'
    settings = config.check(tomli.loads(text))

    assert settings == config.load(lock_and_config_files.write_config(tmp_path, settings))
    chosen = {"facade": {"address": "127.0.0.1:6000"}, "storage": {"retention_days": 7}}
    chosen["notify"] = {"ops": {"kind": "webhook", "url": "http://127.0.0.1:9000/"}}  # 0.4.0 refuses `summaries`
    assert chosen == config.tables_in(lock_and_config_files.write_config(tmp_path, config.check(chosen)))


def test_a_host_that_lacks_single_sign_on_is_open_and_differs():
    role = {"groups": ["*"], "scopes": ["read"], "topics": ["*"]}
    hosts = {"a": config.check({"sso": {"secret_sha256": "a" * 64}, "roles": {"staff": role}}), "b": config.Config()}

    assert [True, False] == [settings.authenticates_clients for settings in hosts.values()]
    (difference,) = differences({host: settings.shared() for host, settings in hosts.items()})
    assert ("[sso] secret_sha256", {"set": ["a"], "not set": ["b"]}) == difference


def test_hosts_compare_only_the_names_and_kinds_of_destinations():
    """A host without destinations differs, too."""
    texts = {"a": SLACK, "b": SLACK.replace(PRIVATE, "other"), "c": WEBHOOK, "d": ""}
    settings = {host: config.check(tomli.loads(text)).shared() for host, text in texts.items()}

    assert [("[notify]", {"ops (slack)": ["a", "b"], "ops (webhook)": ["c"], "empty": ["d"]})] == [
        *differences(settings)
    ]
    assert PRIVATE not in str(settings)


@pytest.mark.parametrize("is_served", [False, True])
def test_an_edit_of_notify_needs_no_restart_and_an_invalid_one_changes_nothing(tmp_path, is_served):
    """Also through the copy that `threefold serve` writes."""
    source, folder = tmp_path / "config.toml", tmp_path / "data"
    source.write_text("# nothing yet")
    (tmp_path / "url").write_text(URL)
    settings = config.load(source)
    copy = lock_and_config_files.write_config(folder, settings, source)
    path, relay = copy if is_served else source, NotifyRelay(settings, folder, source)
    destinations, kinds = Destinations(settings, path.parent, path=path), DestinationKinds(LiveConfig(settings, path))

    def after(text):
        source.write_text(text)
        relay.check()
        assert [*kinds] == [*destinations.names]
        assert [] == destinations.problems()
        return dict(kinds), bool(destinations.config_error)

    assert ({"new": "ntfy"}, False) == after('[notify.new]\nkind = "ntfy"\nurl_file = "url"')
    assert ({"new": "ntfy"}, True) == after("[notify.")
    assert ({"ops": "slack"}, False) == after(SLACK + "[limits]\nfields = 7")
    assert settings.limits == config.load(copy).limits


def test_an_edit_that_cannot_be_relayed_is_tried_again_and_keeps_the_time_of_the_start(tmp_path, monkeypatch, logged):
    def fail(*_, **_options):
        raise FatalError("disk full")

    (source := tmp_path / "config.toml").write_text("# nothing yet")
    settings = config.load(source)
    copy = lock_and_config_files.write_config(tmp_path / "data", settings, source)
    os.utime(copy, (1, 1))
    relay = NotifyRelay(settings, tmp_path / "data", source)
    source.write_text(SLACK)
    with monkeypatch.context() as patch:
        patch.setattr(lock_and_config_files, "write_config", fail)
        relay.check()
        relay.check()
    relay.check()
    assert 1 == len([line for line in logged if line.get("reason") == "disk full"])
    assert ["ops"] == list(config.load(copy).notify)
    assert 1 == copy.stat().st_mtime
