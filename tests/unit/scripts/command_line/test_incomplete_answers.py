"""Every command says that the log may be incomplete, or is listed here with the reason why it need not."""

import json
import shlex

import pytest

from common.security.tokens import Scope, TokenFile, Tokens
from facade.auth.access import Access
from facade.auth.cluster_token_sync import ClusterTokens
from scripts.client import Client
from scripts.command_line.program import COMMANDS, LazyCommand
from tests.support.alert_api import DESTINATIONS, ScriptedEvaluator
from tests.support.commands import threefold
from tests.support.incomplete_log import MISSING, IncompleteSystem
from tests.support.servers import serving_http
from tests.support.tokens import token_named

ADMIN = "root"
UNKNOWN_ID = "01a20c21-40b9-743e-8cff-65c316df4a96"
# The arguments with which each command must say it. They run in this order.
ARGUMENTS = {
    **dict.fromkeys(("read", "search", "tail", "count", "fields", "changes", "errors", "patterns", "sources"), ""),
    **dict.fromkeys(("status", "notes list", "marks list", "alerts list", "dsn list", "source-maps list"), ""),
    "top": "--seconds 0.1",
    "query": "'| stats count()'",
    "compare": "payment",
    "error": "payment",
    "get": UNKNOWN_ID,
    "notes set": "payment --text mine",
    "notes remove": "0123456789abcdef",
    "marks ignore": "payment",
    "marks resolve": "refund",
    "marks remove": "0123456789abcdef",
    "marks undo": "0123456789abcdef-01234567",
    "alerts add": "own payment --notify ops",
    "alerts show": "own",
    "alerts mute": "own 1h",
    "alerts retire": "own --group host=a",
    "alerts test": "own",
    "alerts remove": "own",
    "alerts apply": "rules.toml",
    "dsn add": "shop",
    "dsn revoke": "shop",
    "source-maps delete": "6f1c2a9e-3b7d-4c58-9e21-0a4b8d7f5c36",
    "tokens add": "ci --scope read --cluster",
    "tokens list": "--cluster",
    "tokens hand-over": "ci root",
    "tokens remove": "ci --cluster",
    "erase": "--query payment --yes",
}
# The other commands, by the reason why they do not run here.
OTHERS = {
    "it only stores, which is safe whatever else the log lacks": ("send", "collect", "bench", "import"),
    "tests/unit/scripts/mcp_server walks its tools": ("mcp",),
    "it says it in tests/unit/scripts/recovery/test_backup.py": ("backup", "restore"),
    "it needs real nodes, and says it in tests/cluster/test_incomplete_answers.py": ("export", "cluster received"),
    "it reports on the files of one stopped host, and claims nothing about the others": ("repair",),
    "it reports on each node by name, and shows or refuses one that is down": (
        *(
            "cluster status",
            "cluster verify",
            "cluster compact",
        ),
    ),
    "it shows what the Hazelcast members have, and names them": ("cluster map",),
    "it starts, stops or configures hosts, without reading the log": (
        *("serve", "setup", "invite", "rotate", "cluster up", "cluster down", "cluster kill", "cluster start"),
        *("cluster wipe", "cluster remove", "cluster confirm-retention"),
    ),
    "it uses no existing log": (
        *("config check", "config show", "config init", "config keys", "formats", "demo", "help", "completion"),
        *("keys init", "keys ca", "keys make", "keys list", "keys remove"),
    ),
}

pytestmark = pytest.mark.slow


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Runs a command line at a server whose log may be incomplete, and has two errors."""
    system = IncompleteSystem()
    ScriptedEvaluator(system, "own")
    tokens = Tokens(TokenFile((token_named(ADMIN, (Scope.ADMIN,)),)))
    cluster = ClusterTokens(system.client, tokens, None, clock=lambda: system.now_s)
    app = system.http(access=Access(tokens), cluster_tokens=cluster, destinations=DESTINATIONS).app
    monkeypatch.chdir(tmp_path)
    (tmp_path / "rules.toml").write_text('[alerts.other]\nquery = "payment"\nnotify = ["ops"]\n')
    with serving_http(app, scheduler=system.scheduler) as server:
        url = f"http://{server.address}"
        with Client(url, ADMIN) as client:
            client.send_many([(f"{subject} failed", {"level": "error"}) for subject in ("payment", "refund")])

        def run_command(line):
            system.advance(0.5)  # so that no earlier read counts for this command
            return threefold("--url", url, *shlex.split(line), FACADE_TOKEN=ADMIN)

        yield run_command


def command_names(commands):
    for name in commands:
        command = commands[name]
        command = command.load() if isinstance(command, LazyCommand) else command
        subcommands = getattr(command, "commands", None)
        yield from (f"{name} {subcommand}" for subcommand in command_names(subcommands)) if subcommands else [name]


def test_each_command_is_decided():
    decided = [*ARGUMENTS, *(name for names in OTHERS.values() for name in names)]

    assert sorted(command_names(COMMANDS)) == sorted(decided)


def test_each_command_that_asks_the_log_says_it_and_does_not_exit_with_0(run):
    for name, arguments in ARGUMENTS.items():
        ended = run(f"{name} {arguments}")
        printed = " ".join((ended.stdout + ended.stderr).split())
        assert f"may be incomplete: it has started without {MISSING}" in printed, name
        # After another exit code, `setup` or a script would take the rule for unsaved or its destination for broken, or
        # discard the only copy of the token.
        assert (name in ("alerts add", "alerts test", "tokens add")) == (ended.returncode == 0), name


def test_an_erasure_fails_and_says_what_to_do_also_in_the_list(run):
    erased = run("erase --query payment --yes")
    assert 1 == erased.returncode
    assert "Repeat it" in erased.stderr.splitlines()[-1]

    listed = run("-o table erase --list")
    assert "unfinished" in listed.stdout
    assert "Repeat it" in listed.stderr


def test_an_erasure_of_what_only_a_missing_host_may_have_does_not_look_complete(run, tmp_path):
    no_match = run("erase --query Elm --yes")
    assert 3 == no_match.returncode
    assert "Repeat it" in no_match.stderr

    (tmp_path / "ids").write_text(UNKNOWN_ID)
    assert "unfinished" == json.loads(run("-o json erase --ids ids").stdout)["state"]
