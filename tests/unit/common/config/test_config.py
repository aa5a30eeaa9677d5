"""Tests of common.config: the file, the environment that overrides it, and where programs find the file."""

import asyncio
from pathlib import Path
from unittest.mock import Mock

import click
import pytest
from click.testing import CliRunner

from common import config
from common.config.notify_reloading import IGNORED_EDIT, DestinationKinds, LiveConfig
from common.config.schema import is_secret
from common.errors import ConfigError
from common.topics import FilterSettings, TopicSettings
from scripts.launcher.background_processes import ROOT
from tests.support.virtual_time import in_virtual_time

EMAIL = {"kind": "email", "url_env": "SMTP", "from": "logs@example.org", "to": ["ops@example.org"]}
USER_CONFIG = """
[service_ips]
messages-service = ["127.0.0.1:5001"]
logging-service = ["127.0.0.1:5002", "127.0.0.1:5003", "127.0.0.1:5004"]

[hazelcast]
hazelcast-cluster-name = "microservice"
hazelcast-clients = ["127.0.0.1:5701", "127.0.0.1:5702", "127.0.0.1:5703"]
"""


@pytest.fixture
def load(tmp_path):
    """Loads the configuration that a text is, with variables of the environment."""

    def load(text, **environ):
        (tmp_path / "config.toml").write_text(text)
        return config.load(tmp_path / "config.toml", environ)

    return load


def test_the_file_of_todays_users_is_enough(load):
    """The two tables that users have are read unchanged; everything else has a default."""
    loaded = load(USER_CONFIG)

    assert ("127.0.0.1:5002", "127.0.0.1:5003", "127.0.0.1:5004") == loaded.service_ips.logging_service
    assert "microservice" == loaded.hazelcast.cluster_name
    assert ("127.0.0.1:5000", "127.0.0.1:5005") == (loaded.facade.address, *loaded.registry.addresses)
    assert config.metrics_of(loaded, "127.0.0.1:5003") is None


def test_the_packaged_file_has_the_ports_that_users_know(load):
    """It is the file of users, with the ports of the metrics. The checkout adds texts in logs and messages nodes."""
    metrics = '\n[metrics]\nlogging-service = ["127.0.0.1:5012", "127.0.0.1:5013", "127.0.0.1:5014"]\n'

    assert load(USER_CONFIG + metrics) == config.load()
    assert "127.0.0.1:5013" == config.metrics_of(config.load(), "127.0.0.1:5003")
    assert config.CHECKOUT == ROOT / "config.toml"
    checkout = USER_CONFIG.replace(':5001"', ':5001", "127.0.0.1:5006", "127.0.0.1:5007"')
    assert load(checkout + metrics + "[logs]\ntexts = true\n") == config.load(config.CHECKOUT)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (("[hazelcast]", "[hazelcats]"), "unknown table 'hazelcats'; did you mean 'hazelcast'?"),
        (("logging-service", "loging-service"), "unknown key in [service_ips] 'loging-service'; did you mean"),
        (("[hazelcast]", "[hazelcast]\nxyz = 1"), "known: hazelcast-cluster-name, hazelcast-clients, launch, loopback"),
        (('"microservice"', "5"), "hazelcast-cluster-name is 5: it must be a text of 1 to 64 characters"),
        (('"microservice"', '" x"'), "hazelcast-cluster-name is ' x': remove outer spaces"),
        (('"microservice"', '"x\\u0000y"'), "control characters"),
        (("127.0.0.1:5001", "127.0.0.1"), "has '127.0.0.1': it must be host:port, such as 127.0.0.1:5000"),
        (("127.0.0.1:5001", "::1:5000"), "has '::1:5000': it must be host:port"),
        (("127.0.0.1:5001", "127.0.0.1:99999"), "port over 65535"),
        (
            ("127.0.0.1:5001", "127.0.0.1:5002"),
            "[service_ips] messages-service and [service_ips] logging-service both have 127.0.0.1:5002",
        ),
        ((', "127.0.0.1:5703"', ""), "logging-service has 3 addresses and [hazelcast] hazelcast-clients has 2"),
        (("[hazelcast]", "[facade]\nattempt_timeout_s = 5\ndeadline_s = 2\n[hazelcast]"), "5.0, over deadline_s"),
        (
            ("[service_ips]\n", "[registry]\naddresses = []\n[service_ips]\n"),
            "[registry] addresses is []: it must be a list of 1 to 100 values, each host:port",
        ),
        (
            ("[hazelcast]", "[facade]\nthreads = 0\n[hazelcast]"),
            "[facade] threads is 0: it must be a whole number, at least 1, at most 1,000",
        ),
        (
            ("[hazelcast]", '[metrics]\nlogging-service = ["127.0.0.1:9001"]\n[hazelcast]'),
            "logging-service has 3 addresses and [metrics] logging-service has 1: give each node one, or leave it out",
        ),
        (
            ("[hazelcast]", '[storage]\nengine = "sqlite"\n[hazelcast]'),
            "[storage] engine is 'sqlite': it must be embedded or hazelcast",
        ),
        (("[hazelcast]", "[facade]\nhosts = ['a:1']\n[hazelcast]"), "such as logs.example.org"),
        (("[hazelcast]", "[facade]\ncors_origins = 'a.org'\n[hazelcast]"), "such as https://pages.example.org"),
        (
            ("[hazelcast]", "[limits]\nclient_rate = '5 a second'\n[hazelcast]"),
            "a number and a unit, such as 100/second",
        ),
        (("[hazelcast]", "[storage]\ndirectory = '$HOME/data'\n[hazelcast]"), "write ~ for the home folder"),
        (("[hazelcast]", "[storage]\ndirectory = '~nobody-here/data'\n[hazelcast]"), "there is no such home folder"),
        (("[service_ips]", "[service_ips"), "is not valid TOML"),
        (("= ", "=\u00a0"), r"""(at line 3, column 19): 'messages-service =\xa0["127.0.0.1:5001"]"""),
        ((USER_CONFIG, "service_ips = 3"), "service_ips is 3: it must be a table, which begins with [service_ips]"),
    ],
)
def test_an_invalid_file_is_refused_with_one_sentence(load, tmp_path, change, message):
    """The error names the file, the key, and the value or the known keys."""
    with pytest.raises(ConfigError) as caught:
        load(USER_CONFIG.replace(*change))

    assert message in str(caught.value)
    assert str(tmp_path / "config.toml") in str(caught.value)


def test_a_missing_or_unreadable_file_is_named(tmp_path):
    """The error is one sentence."""
    with pytest.raises(ConfigError, match=r"cannot read the configuration .*none\.toml: No such file"):
        config.load(tmp_path / "none.toml")
    (tmp_path / "config.toml").write_bytes("[storage]\n# für\n".encode("latin-1"))
    with pytest.raises(ConfigError, match=r"line 2 is not UTF-8 .*: save the file as UTF-8"):
        config.load(tmp_path / "config.toml")


def test_what_a_file_lacks_has_its_default(load):
    """Also a whole table; and a quoted number, or one text instead of a list, says what is meant."""
    loaded = load("[storage]\nretention_days = '7.5'\n[service_ips]\nmessages-service = 'a:1'\n")

    assert 7.5 == loaded.storage.retention_days
    assert ("a:1",) == loaded.service_ips.messages_service
    assert config.Hazelcast() == loaded.hazelcast
    assert config.Config() == load("# all as it is")
    with pytest.raises(ConfigError, match="is empty, as after a failed write"):
        load("\n")


def test_a_path_may_begin_with_the_home_folder(load, monkeypatch):
    """Otherwise a folder with the name `~` would be made beside config.toml."""
    monkeypatch.setenv("HOME", "/home/ann")
    loaded = load("[storage]\ndirectory = '~/data'\n", THREEFOLD_SECURITY__KEYS="~")

    assert "/home/ann/data" == loaded.storage.directory
    assert "/home/ann" == loaded.security.keys


def test_a_running_cluster_needs_no_member_for_each_node(load):
    """With launch = false nodes start no Hazelcast members, so any number of members may be listed."""
    text = USER_CONFIG.replace(', "127.0.0.1:5703"', "").replace("[hazelcast]", "[hazelcast]\nlaunch = false")

    assert not load(text).hazelcast.launch


def test_every_part_may_have_an_ipv6_address(load):
    """It stands in brackets, as in a URL."""
    loaded = load(USER_CONFIG.replace("127.0.0.1", "[::1]") + '[facade]\naddress = "[2001:db8::1]:5000"\n')

    assert ("[2001:db8::1]:5000", "[::1]:5001") == (loaded.facade.address, *loaded.service_ips.messages_service)


# The environment


@pytest.mark.parametrize(
    ("variable", "text", "expected"),
    [
        ("THREEFOLD_FACADE__ADDRESS", "127.0.0.1:8000", "127.0.0.1:8000"),
        ("threefold_facade__threads", "1_000", 1_000),
        ("THREEFOLD_FACADE__DEADLINE_S", "2.5", 2.5),
        ("THREEFOLD_FACADE__DEADLINE_S", "3", 3),
        ("THREEFOLD_HAZELCAST__LAUNCH", "false", False),
        ("THREEFOLD_HAZELCAST__LAUNCH", "True", True),
        ("THREEFOLD_STORAGE__ENGINE", "Embedded ", "embedded"),
        ("THREEFOLD_FACADE__ADDRESS", " 127.0.0.1:8000", "127.0.0.1:8000"),
        ("THREEFOLD_HAZELCAST__HAZELCAST_CLUSTER_NAME", "5", "5"),
        ("THREEFOLD_STORAGE__ENGINE", "embedded", "embedded"),
        ("THREEFOLD_SECURITY__TOKENS", "", ""),
        ("THREEFOLD_SERVICE_IPS__LOGGING_SERVICE", "a:1, b:2,", ["a:1", "b:2"]),
        ("THREEFOLD_REGISTRY__ADDRESSES", '["a:1", "[::1]:2"]', ["a:1", "[::1]:2"]),
        ("THREEFOLD_METRICS__LOGGING_SERVICE", "", []),
    ],
)
def test_a_variable_has_a_value_of_the_type_of_its_key(variable, text, expected):
    """Text is taken as it is; numbers, booleans and arrays are those of TOML; an array may be separated by commas."""
    (found,) = config.overrides({variable: text})

    assert type(expected) is type(found.value)
    assert expected == found.value


@pytest.mark.parametrize(
    ("environ", "reason"),
    [
        (
            {"THREEFOLD_FACADE__THREADS": "0"},
            "THREEFOLD_FACADE__THREADS is '0': it must be a whole number, at least 1",
        ),
        ({"threefold_facade__threads": "5000"}, "threefold_facade__threads is '5000': it must be a whole number"),
        ({"THREEFOLD_FACADE__THREADS": ""}, "is '': it must be a whole number"),
        ({"THREEFOLD_FACADE__THREADS": "1\nworkers = 2"}, "it must be a whole number"),
        ({"THREEFOLD_FACADE__THREADS": "1.5"}, "it must be a whole number"),
        ({"THREEFOLD_FACADE__DEADLINE_S": "soon"}, "it must be a number"),
        ({"THREEFOLD_HAZELCAST__LAUNCH": "yes"}, "it must be true or false"),
        ({"THREEFOLD_STORAGE__ENGINE": "embeded"}, "is 'embeded': it must be embedded or hazelcast"),
        ({"THREEFOLD_FACADE__ADDRESS": "nowhere"}, "it must be host:port, such as 127.0.0.1:5000"),
        ({"THREEFOLD_REGISTRY__ADDRESSES": ""}, "it must be a list of 1 to 100 values"),
        ({"THREEFOLD_REGISTRY__ADDRESSES": "[a:1]"}, "it must be a list of 1 to 100 values"),
        ({"THREEFOLD_FACADE__ADRESS": "x"}, "THREEFOLD_FACADE__ADRESS; did you mean 'THREEFOLD_FACADE__ADDRESS'?"),
        (
            {"THREEFOLD_FACADE__THREADS": "1", "Threefold_Facade__Threads": "2"},
            "THREEFOLD_FACADE__THREADS and Threefold_Facade__Threads are the same setting: remove one of them",
        ),
    ],
)
def test_a_wrong_or_unknown_variable_is_refused(environ, reason):
    """The sentence has the name as it was written, the value, and what is allowed."""
    with pytest.raises(ConfigError) as caught:
        config.overrides(environ)
    assert reason in str(caught.value)


def test_a_variable_without_two_underscores_is_no_key(logged):
    """Another program may use it, or somebody forgot one: it is ignored, with a warning, once."""
    for _ in range(2):
        assert () == config.overrides({"THREEFOLD_HOME": "/opt", "THREEFOLD_FACADE_ADDRESS": "x"})

    assert [
        ("THREEFOLD_HOME", "THREEFOLD_TABLE__KEY"),
        ("THREEFOLD_FACADE_ADDRESS", "THREEFOLD_FACADE__ADDRESS"),
    ] == [(line["variable"], line["settings_are_like"]) for line in logged]


def test_variables_that_are_no_settings_are_left_alone():
    """That of the file, those that Kubernetes sets for a service of this name, and those of other programs."""
    environ = {
        "THREEFOLD_CONFIG": "/etc/threefold/config.toml",
        "_THREEFOLD_COMPLETE": "bash_source",
        "THREEFOLD_SERVICE_HOST": "10.0.0.1",
        "THREEFOLD_FACADE_SERVICE_PORT_HTTP": "5000",
        "THREEFOLD_PORT": "tcp://10.0.0.1:5000",
        "THREEFOLD_PORT_5000_TCP_ADDR": "10.0.0.1",
        "PATH": "/bin",
    }

    assert () == config.overrides(environ)
    assert {"_THREEFOLD_COMPLETE": "bash_source", "PATH": "/bin"} == config.without_overrides(environ)


def test_the_environment_overrides_the_file(load, tmp_path):
    """Keys that are not set stay; a contradiction names the file and the variables."""
    text = USER_CONFIG + "[facade]\nthreads = 1\nworkers = 2\n"
    loaded = load(text, THREEFOLD_FACADE__THREADS="7", THREEFOLD_STORAGE__ENGINE="embedded")
    with pytest.raises(ConfigError) as caught:
        load(text, THREEFOLD_FACADE__ADDRESS="127.0.0.1:5001")

    assert 7 == loaded.facade.threads
    assert 2 == loaded.facade.workers
    assert "embedded" == loaded.storage.engine
    assert (
        f"{tmp_path}/config.toml, THREEFOLD_FACADE__ADDRESS: [service_ips] messages-service and [facade] address both "
        "have 127.0.0.1:5001; each listener needs its own address"
    ) == str(caught.value)


# Where the file is


def test_a_checkout_has_precedence_over_the_current_folder_and_that_over_the_state(tmp_path):
    """The file in the state folder need not exist; a relative state folder is ignored (XDG base folders)."""
    environ = {"XDG_STATE_HOME": str(tmp_path / "state")}
    checkout, folder = tmp_path / "checkout" / "config.toml", tmp_path / "here"
    at_home = Path.home() / ".local" / "state" / "threefold"

    def found():
        return config.default_path(environ, checkout=checkout, folder=folder)

    assert tmp_path / "state" / "threefold" / "config.toml" == found()
    for path in (folder / "config.toml", checkout):
        path.parent.mkdir()
        path.touch()
        assert path == found()
    assert [at_home, at_home] == [config.state_folder({}), config.state_folder({"XDG_STATE_HOME": "relative"})]


def test_a_current_folder_that_may_not_be_entered_has_no_configuration(tmp_path, monkeypatch):
    """Operators run commands as the service's user from their own home folder. Modes do not stop a test under root."""

    def refuse(*_args, **_options):
        raise PermissionError

    with monkeypatch.context() as patch:
        patch.setattr("os.stat", refuse)
        path = config.default_path({"XDG_STATE_HOME": str(tmp_path)})

    assert tmp_path / "threefold" / "config.toml" == path


def test_only_a_missing_file_in_the_state_folder_is_replaced_by_the_packaged_one(tmp_path):
    """A file that somebody named must exist."""
    environ = {"XDG_STATE_HOME": str(tmp_path)}
    own = tmp_path / "threefold" / "config.toml"

    assert config.PACKAGED == config.readable(own, environ)
    assert tmp_path / "none.toml" == config.readable(tmp_path / "none.toml", environ)
    own.parent.mkdir()
    own.touch()
    assert own == config.readable(own, environ)


def test_the_option_precedes_the_environment_and_that_the_default():
    """Without both, it is the file of the checkout."""

    @click.command
    @config.config_option
    def show(path):
        click.echo(path)

    def shown(*arguments, **environ):
        return CliRunner().invoke(show, arguments, env={"THREEFOLD_CONFIG": None} | environ).output.strip()

    assert "/etc/two.toml" == shown("--config", "/etc/two.toml", THREEFOLD_CONFIG="/etc/one.toml")
    assert "/etc/one.toml" == shown(THREEFOLD_CONFIG="/etc/one.toml")
    assert str(config.CHECKOUT) == shown()


def test_a_running_process_follows_valid_edits_of_the_destinations_only(tmp_path):
    path, destination = tmp_path / "config.toml", '[notify.ops]\nkind = "webhook"\nurl = "https://ops.test/"\n'
    path.write_text(destination + "[storage]\nretention_days = 3\n")
    live = LiveConfig(config.load(), path)
    assert 0 == live.current.storage.retention_days
    path.write_text("[broken")
    assert live.is_invalid
    assert ["ops"] == list(live.current.notify)
    path.write_text("# no destinations")
    assert not live.is_invalid
    assert not live.current.notify
    path.write_text(IGNORED_EDIT)
    assert live.is_invalid


@pytest.mark.parametrize(
    ("tables", "message"),
    [
        ({"facade": {"tls_cert": "c.pem"}}, "tls_cert is set without tls_key"),
        ({"facade": {"tls_key": "k.pem"}}, "tls_key is set without tls_cert"),
        ({"sso": {"secret_sha256": "0" * 64}}, "needs a role"),
        ({"roles": {"staff": {"groups": ["*"], "scopes": ["read"], "topics": ["*"]}}}, "needs .sso. secret_sha256"),
        ({"hazelcast": {"heap_mb": 256, "map_mb": 256}}, "of heap_mb"),
        ({"limits": {"message_bytes": 2_000, "body_bytes": 1_999}}, "over body_bytes"),
        ({"limits": {"message_bytes": 2_000, "body_bytes": 100_000, "batch_bytes": 99_999}}, "over batch_bytes"),
        ({"topics": {"default": {}}}, "cannot be declared"),
        ({"topics": {"_own": {}}}, "a name has"),
        ({"topics": {f"t{number}": {} for number in range(101)}}, "over the limit"),
        ({"alerts": {"public_url": "https://logs.test/?a"}}, "no query"),
        ({"alerts": {"heartbeat_url": "https://user:secret@beat.test/"}}, "must not contain a user"),
        ({"alerts": {"heartbeat_url": "https://beat.test:0/"}}, "and a host"),
        ({"storage": {"mask_keys": ["Message"]}}, "the text of a record is not a field"),
        ({"storage": {"mask_keys": ["*a*b*"]}}, "at most two stars"),
        ({"storage": {"mask_keys": ["user.*"]}}, "without the dot"),
        ({"storage": {"mask_keys": [" password"]}}, "the name of a field"),
        ({"storage": {"mask_keys": ["a" * 129]}}, "the name of a field"),
        ({"storage": {"mask_keys": ["'password'"]}}, "without quotes"),
        ({"storage": {"mask_patterns": ["(secret"]}}, "RE2 does not accept"),
        ({"notify": {"ops": EMAIL | {"to": []}}}, "needs from and to"),
        ({"notify": {"ops": EMAIL | {"to": [""]}}}, "needs from and to"),
        ({"notify": {"ops": EMAIL | {"from": ""}}}, "needs from and to"),
        ({"notify": {"ops": {"kind": "slack", "url_env": "U", "user": "u", "password_env": "P"}}}, "does not use"),
        ({"storage": {"mask_patterns": [r"\p{L}{1,99}"]}}, "too large"),
        ({"storage": {"mask_patterns": ["\bpin"]}}, "as a backspace"),
        ({"storage": {"mask_patterns": [r"pin\\d+"]}}, "each backslash once"),
        ({"storage": {"mask_patterns": ["/pin/i"]}}, "without slashes"),
        ({"storage": {"mask_patterns": ["(?<=pin)1"]}}, "cannot look ahead"),
        ({"storage": {"mask_patterns": [r"\b"]}}, "matches the empty text"),
        ({"storage": {"mask_keys": ["pin", "pin:"]}}, r"\[storage\] mask_keys has 'pin:'"),
        ({"storage": {"mask_keys": ["user.-"]}}, "the name of a field"),
        ({"storage": {"mask_keys": ["*.pin"]}}, "without the dot"),
        ({"storage": {"mask_keys": ["/pin/"]}}, "must be one name"),
        ({"storage": {"mask_keys": ["pin|token"]}}, "must be one name"),
        ({"storage": {"drop": ["(open"]}}, "drop has"),
        ({"storage": {"seal": 3}}, "true or false"),
        ({"topics": 3}, "only tables"),
        ({"topics": {"web": {}, "retention_days": 3}}, "only tables"),
        ({"facade": {"deadline_s": 0}}, "over 0, at most 600"),
        ({"facade": {"hosts": 3}}, "a list of 0 to 100"),
        ({"facade": {"hosts": ["a.test", "b:1"]}}, "has 'b:1'"),
        ({"registry": {"addresses": ["127.0.0.1:5701"]}}, "its own address"),
        ({"metrics": {"logging-service": ["a:1", "a:2", "a:1"]}}, "its own address"),
        ({"alerts": {"public_url": "logs.test"}}, "public_url must begin"),
        ({"alerts": {"heartbeat_url_file": "url", "heartbeat_url_env": "URL"}}, "has both"),
        ({"storage": {"mask_patterns": ["x*"]}}, "matches the empty text"),
        ({"topics": {"web": {"mask_patterns": [r"\w+"]}}}, r"\[topics.web\].*every word"),
    ],
)
def test_a_setting_that_cannot_work_is_refused(tables, message):
    with pytest.raises(ConfigError, match=message):
        config.check(tables)


def test_a_variable_with_a_pattern_is_not_split_at_its_commas(load):
    loaded = load("# defaults", THREEFOLD_STORAGE__MASK_PATTERNS="[0-9]{13,16}")
    assert ("[0-9]{13,16}",) == loaded.storage.mask_patterns


@pytest.mark.parametrize("line", ['url = "https://hooks.test/hunter2', "token = hunter2", "password = hunter2"])
def test_a_syntax_error_shows_no_secret(load, line):
    with pytest.raises(ConfigError, match="not valid TOML") as caught:
        load(f"[notify.ops]\n{line}\n")
    assert "hunter2" not in str(caught.value)


@in_virtual_time
async def test_a_follower_gets_each_edit_once(tmp_path):
    path, used = tmp_path / "config.toml", []
    path.write_text('[notify.ops]\nkind = "webhook"\nurl = "https://ops.test/"\n')
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(LiveConfig(config.Config(), path).follow(used.append), 5)
    assert [["ops"]] == [list(settings.notify) for settings in used]


def test_a_host_logs_writes_only_if_it_is_told_to():
    host = {"serve": {"host": "127.0.0.1:5000"}}
    assert config.Config().logs_writes
    assert not config.check(host).logs_writes
    assert config.check(host | {"logs": {"writes": True}}).logs_writes


@pytest.mark.parametrize("key", ["heartbeat_url", "heartbeat_url_file", "heartbeat_url_env"])
def test_a_heartbeat_may_be_configured_in_any_way(key):
    assert config.AlertSettings(**{key: "x"}).has_heartbeat


@pytest.mark.parametrize(
    "tables",
    [
        {"facade": {"attempt_timeout_s": 2, "deadline_s": 2, "address": "127.0.0.1:65535"}},
        {"limits": {"message_bytes": 2_000, "body_bytes": 2_000, "batch_bytes": 2_000}},
        {"hazelcast": {"heap_mb": 100, "map_mb": 40}},
        {"hazelcast": {"heap_mb": 100, "map_mb": 400, "launch": False}},
        {"storage": {"mask_patterns": ["[0-9]+"]}},
        {"topics": {f"t{number}": {} for number in range(100)}},
        {"storage": {"mask_keys": ["*token*", "a" * 128]}},
        {"notify": {"ops": {"kind": "pagerduty", "token_env": "KEY"}, "mail": EMAIL}},
    ],
)
def test_a_setting_at_its_limit_is_accepted(tables):
    config.check(tables)


def test_an_empty_variable_turns_a_filter_off(load):
    assert () == load('[storage]\ndrop = ["healthz"]', THREEFOLD_STORAGE__DROP="").filters[""].drop


def test_the_map_takes_a_share_of_the_heap_unless_its_size_is_set():
    assert 40 * 2**20 == config.Hazelcast(heap_mb=100).map_bytes
    assert 10 * 2**20 == config.Hazelcast(heap_mb=100, map_mb=10).map_bytes


@pytest.mark.parametrize(
    ("heading", "key"),
    [("notify.ops", "url"), ("alerts", "heartbeat_url"), ("sso", "secret_sha256"), ("security", "admin_token")],
)
def test_a_secret_is_not_shown_not_even_in_an_error(heading, key):
    assert is_secret(heading, key)
    table, _, name = heading.partition(".")
    with pytest.raises(ConfigError, match=key) as caught:
        config.check({table: {name: {key: ["hunter2"]}} if name else {key: ["hunter2"]}})
    assert "hunter2" not in str(caught.value)


WEBHOOK = {"kind": "webhook", "url": "https://ops.test/"}
LOGIN = {"user": "ann", "password_env": "PASSWORD"}


@pytest.mark.parametrize(
    ("destination", "message"),
    [
        ({"url_env": "URL"}, "has no kind: it must be alertmanager or"),
        ({"kind": "webhook"}, "needs url"),
        (WEBHOOK | {"url_file": "url"}, "both url and url_file"),
        (WEBHOOK | {"token_file": "token", "token_env": "TOKEN"}, "both token_file and token_env"),
        ({"kind": "webhook", "url_file": "https://ops.test/"}, "url_file must be the path"),
        (WEBHOOK | {"token_env": "a-secret"}, "token_env must be the name"),
        (WEBHOOK | {"token_env": "threefold_token"}, "token_env must be the name"),
        (WEBHOOK | {"url": "smtp://ops.test"}, "must begin with https"),
        (WEBHOOK | {"url": "https:///path"}, "and a host"),
        (WEBHOOK | {"url": "https://ops.test/a b"}, "percent-encode"),
        (WEBHOOK | {"url": "https://ops.test:port/"}, "invalid host or port"),
        (EMAIL | {"url_env": "", "url": "https://ops.test/"}, "must begin with smtp"),
        (WEBHOOK | {"user": "ann"}, "needs both user"),
        (WEBHOOK | {"password_env": "PASSWORD"}, "needs both user"),
        (WEBHOOK | LOGIN | {"token_env": "TOKEN"}, "both token_env and password_env"),
        ({"kind": "pagerduty"}, "needs token_file"),
        ({"kind": "telegram", "token_env": "TOKEN"}, "needs chat_id"),
        (WEBHOOK | {"from": "a@ops.test"}, "has from, which"),
        (WEBHOOK | {"to": ["a@ops.test"]}, "has to, which"),
        (WEBHOOK | {"starttls": False}, "has starttls, which"),
        (WEBHOOK | {"chat_id": 5}, "has chat_id, which"),
        (WEBHOOK | {"kind": "ntfy", "summaries": True}, "has summaries, which"),
        (EMAIL | {"token_env": "TOKEN"}, "has token_env, which"),
        *((WEBHOOK | {"kind": kind, "token_env": "TOKEN"}, "has token_env, which") for kind in ("slack", "discord")),
        *((WEBHOOK | LOGIN | {"kind": kind}, "has password_env, which") for kind in ("teams", "discord", "pagerduty")),
    ],
)
def test_a_destination_that_cannot_work_is_named_with_its_key(destination, message):
    with pytest.raises(ConfigError, match=rf"\[notify.second\].*{message}"):
        config.check({"notify": {"first": WEBHOOK | LOGIN | {"summaries": True}, "second": destination}})


def test_a_public_url_has_at_most_500_characters():
    url = "https://logs.test/".ljust(500, "x")
    assert url == config.check({"alerts": {"public_url": url}}).alerts.public_url
    with pytest.raises(ConfigError, match="at most 500"):
        config.check({"alerts": {"public_url": f"{url}x"}})


def test_a_number_in_place_of_a_table_is_refused_even_if_a_variable_sets_one_of_its_keys(load):
    with pytest.raises(ConfigError, match="must be a table"):
        load("facade = 3", THREEFOLD_FACADE__THREADS="7")


def test_a_variable_may_have_several_patterns_as_an_array(load):
    loaded = load("# defaults", THREEFOLD_STORAGE__MASK_PATTERNS="['x[0-9]{1,3}', 'y[0-9]']")
    assert ("x[0-9]{1,3}", "y[0-9]") == loaded.storage.mask_patterns


def test_each_topic_has_its_own_limits_and_filters():
    topics = {"audit": {"retention_gb": 3, "erasable": False}, "web": {"drop": ["topic=web"]}}
    settings = config.check(
        {"storage": {"retention_days": 1, "retention_gb": 2, "mask_keys": ["pin"]}, "topics": topics}
    )
    assert TopicSettings(retention_days=1, retention_gb=2) == settings.all_topics[""]
    assert TopicSettings(retention_gb=3, erasable=False) == settings.all_topics["audit"]
    assert FilterSettings(mask_keys=("pin",), mask_secrets=True) == settings.filters[""]
    assert ("topic=web",) == settings.filters["web"].drop


def test_a_key_is_set_only_in_its_own_table(tmp_path):
    path, environ = tmp_path / "config.toml", {"THREEFOLD_FACADE__WORKERS": "1", "THREEFOLD_LOGS__TEXTS": "true"}
    path.write_text("[storage]\nseal = 'auto'")
    assert config.is_set(path, environ, "storage", "seal")
    assert config.is_set(path, environ, "logs", "texts")
    assert not config.is_set(path, environ, "storage", "directory")
    assert not config.is_set(path, environ, "facade", "threads")


def test_other_addresses_of_one_service_replace_those_of_the_file_and_are_checked():
    settings = config.check({"facade": {"threads": 3}})
    changed = config.with_service_ips(settings, {"messages-service": ["a:1"]})
    assert config.ServiceIps(messages_service=("a:1",)) == changed.service_ips
    assert 3 == changed.facade.threads
    with pytest.raises(ConfigError, match="its own address"):
        config.with_service_ips(settings, {"messages-service": [settings.facade.address]})


def test_named_tables_are_listed_under_their_headings():
    tables = {"storage": {"seal": True}, "topics": {"web": {"erasable": False}}}
    assert {"storage": {"seal": True}, "topics.web": {"erasable": False}} == config.by_heading(tables)
    assert not is_secret("archive", "url")
    assert not is_secret("notify.ops", "kind")


def test_tokens_or_single_sign_on_authenticate_clients():
    assert not config.Config().authenticates_clients
    assert config.check({"security": {"tokens": "tokens.toml"}}).authenticates_clients
    assert config.Config(sso=config.schema.SsoSettings(secret_sha256="0" * 64)).authenticates_clients


def test_a_facade_with_a_certificate_is_reached_by_https_and_keeps_a_copy_by_its_port():
    assert "https://127.0.0.1:5000/" == config.Facade(tls_cert="cert.pem").local_url
    assert Path("/etc/data/facade-81.crt") == config.certificate_copy(config.Config(), Path("/etc"), "[::1]:81")


def test_an_account_without_a_home_has_its_state_among_the_temporary_files(monkeypatch):
    monkeypatch.setattr(Path, "home", Mock(side_effect=RuntimeError))
    assert Path("/scratch") == config.state_folder({"TMPDIR": "/scratch"}).parent


def test_only_the_file_beside_the_sources_is_that_of_a_checkout(tmp_path):
    assert config.is_of_checkout(config.CHECKOUT)
    assert not config.is_of_checkout(config.CHECKOUT.with_name("other.toml"))
    assert not config.is_of_checkout(tmp_path / "config.toml")


def test_destinations_follow_a_file_that_appears_later_and_needs_the_environment(tmp_path):
    path = tmp_path / "config.toml"
    kinds = DestinationKinds(LiveConfig(config.Config(), path, {"THREEFOLD_FACADE__TLS_KEY": "key.pem"}))
    assert 0 == len(kinds)
    path.write_text('[facade]\ntls_cert = "cert.pem"\n[notify.ops]\nkind = "ntfy"\nurl_env = "URL"')
    assert {"ops": "ntfy"} == dict(kinds)
    assert 1 == len(kinds)


def test_a_configuration_that_is_no_regular_file_is_not_read_again(tmp_path):
    assert not LiveConfig(config.Config(), tmp_path).is_invalid


def test_known_variables_of_other_purposes_cause_no_warning(logged):
    assert () == config.overrides({config.ADDRESS: "a:1", "THREEFOLD_QUIET_SERVICE_HOST": "10.0.0.1"})
    assert [] == logged


@pytest.mark.parametrize("pattern", ["[0]", "['\"]pin"])
def test_a_pattern_in_brackets_is_no_array(pattern):
    (override,) = config.overrides({"THREEFOLD_STORAGE__MASK_PATTERNS": pattern})
    assert [pattern] == override.value


def test_a_variable_keeps_its_case_and_only_a_topic_cannot_be_named_default():
    settings = config.check(
        {"facade": {"hosts": "Logs.test"}, "sso": {"user_header": "123"}, "notify": {"default": WEBHOOK}}
    )
    assert ("Logs.test",) == settings.facade.hosts
    assert "123" == settings.sso.user_header


def test_other_topics_get_the_masks_of_storage_but_never_its_drops():
    storage = {"mask_keys": ["token"], "drop": ["level=debug"]}

    filters = config.check({"storage": storage, "topics": {"audit": {}, "shop": {"mask_keys": ["pin"]}}}).filters

    assert FilterSettings(mask_keys=("token",), mask_secrets=True) == filters["audit"]
    assert FilterSettings(mask_keys=("pin", "token"), mask_secrets=True) == filters["shop"]
