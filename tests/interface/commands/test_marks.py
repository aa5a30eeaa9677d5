"""Ignoring and resolving at the command line and in Python, with a real host."""

import json
from datetime import timedelta

from scripts.client import Client
from tests.support.commands import objects, on_terminal, run, table, url
from tests.support.history import wait_until
from tests.support.waiting import eventually


def test_marks_change_what_a_terminal_shows_but_no_pipe(module_host):
    host = module_host
    with Client(url(host)) as client:
        for text, service in (("no MTA installed", "cron"), ("disk full", "shop"), *[("timed out", "shop")] * 3):
            client.send(text, level="error", service=service)

        for query, reason in (("@service=shop", "2 kinds match"), ("nonsense", "no message matches")):
            refused = run(host, "marks", "resolve", query)
            assert 1 == refused.returncode
            assert reason in refused.stderr
        assert [] == client.marks()
        assert "ignored for cron" in run(host, "marks", "ignore", "MTA", "--for", "7d").stdout
        assert "resolved for shop" in run(host, "marks", "resolve", "disk").stdout

        shown = on_terminal(host, "errors")
        assert "2 ignored or resolved kinds are hidden" in shown
        assert "MTA" not in shown
        assert "threefold error " in shown
        assert "MTA" not in run(host, "errors").stdout
        assert 2 == len(objects(run(host, "errors", "--marks", "hidden", "-o", "ndjson").stdout))

        client.send("disk full", level="error", service="shop")
        shown = on_terminal(host, "errors")
        assert shown.index("BACK") < shown.index("timed out")
        assert 0 == run(host, "marks", "remove", *(row[0] for row in table(run(host, "marks", "list"))[1:])).returncode

        first = client.patterns(by="kind", marks="open").patterns[0]
        assert client.ignore_kind(first.kind, service="shop", duration=timedelta(hours=1)) == client.marks()
        assert 1 == client.patterns(by="kind", marks="open").hidden


def test_several_marks_are_undone_together_except_where_a_colleague_has_decided_since(module_host):
    host = module_host
    with Client(url(host)) as client:
        for text in ("queue is stuck", "printer is on fire", "ink is low"):
            client.send(text, level="error", service="office")

        def marks():
            return [mark for mark in client.marks() if mark["service"] == "office"]

        decision = {"kind": "ink is low", "service": "office", "state": "ignored"}
        batch = client.mark_kinds([decision | {"for": "never"}, decision])
        assert [0] == [failed["index"] for failed in batch["failed"]]
        earlier = marks()
        assert [] == client.undo_marks(client.remove_mark(earlier[0]["id"]))["failed"]

        changes = json.loads(run(host, "marks", "resolve", "ink", "-o", "json").stdout)["undo"]
        changes += json.loads(run(host, "marks", "resolve", "@service=office", "--all", "-o", "json").stdout)["undo"]
        newer = client.ignore_kind("queue is stuck", service="office")
        undone = run(host, "marks", "undo", *changes)

        assert 1 == undone.returncode
        assert 2 == undone.stdout.count("undone")
        assert "somebody ignored it" in undone.stderr
        assert [*newer, *earlier] == marks()
        for mark in marks():
            assert "threefold marks undo " in on_terminal(host, "marks", "remove", mark["id"])


def test_a_mark_is_narrowed_to_its_query_or_says_what_else_it_hides(module_host):
    host = module_host

    def open_rows(*options):
        rows = objects(run(host, "errors", "@service=bank", "--marks", "open", "-o", "ndjson", *options).stdout)
        return {row["kind"]: row["messages"] for row in rows}

    with Client(url(host)) as client:
        for environment in ("staging", "prod"):
            client.send("mail is unreachable", level="error", service="bank", env=environment, release="1.0.0")
        for status in (429, 401):
            client.send(f"refused with {status}", level="error", service="bank")
        assert "in staging, prod" in on_terminal(host, "errors").replace("prod, staging", "staging, prod")

        narrowed = run(host, "marks", "ignore", "env=staging", "mail")
        assert "ignored for bank in staging" in narrowed.stdout
        assert "" == narrowed.stderr
        assert {} == open_rows("--environment", "staging")
        assert {"mail is unreachable": 1} == open_rows("--environment", "prod")

        refused = run(host, "marks", "resolve", "refused", "--next-release")
        assert 1 == refused.returncode
        assert "has a release" in refused.stderr
        assert "1 line that the query excludes" in run(host, "marks", "ignore", "refused", "429").stderr
        assert "in the next release" in run(host, "marks", "resolve", "mail", "--next-release").stdout
        client.send("mail is unreachable", level="error", service="bank", env="prod", release="1.0.0")
        assert {} == open_rows()
        assert ["environment", "next_release"] == table(run(host, "marks", "list"))[0][-2:]

        (row,) = client.patterns("@service=bank mail", by="kind", marks="hidden").patterns
        assert ("prod", "staging") == row.environments

        for route in ("/cart", "/pay"):
            client.send("no price", level="error", service="bank", route=route)
        assert 2 == run(host, "marks", "ignore", "price", "--only", "/cart").returncode
        limited = run(host, "marks", "ignore", "price", "--only", "route=/cart", "--until-surge")
        assert "only for route /cart" in limited.stdout
        assert {"no price": 1} == open_rows()
        assert ["one route", "ends at 100 lines in an hour"] == table(run(host, "marks", "list"))[1][-2:]
        assert 1 == client.ignore_kind("refused with <#>", service="bank", query="401").outside_query


def test_a_surge_ends_the_ignore_of_a_kind_with_details(module_host):
    """The first surge shows that both marks are watched, so that only arriving lines can reveal the second."""
    plain = "the scanner is jammed"
    with_host = "ConnectionError: HTTPSConnectionPool(host='bank.example', port=443): Max retries exceeded"
    fields = {"level": "error", "service": "till"}
    with Client(url(module_host)) as client:

        def open_kinds():
            return [row.kind for row in client.patterns("@service=till", by="kind", marks="open").patterns]

        client.send_many([(plain, fields), (with_host, fields)])
        assert "; Host: bank.example" in " ".join(open_kinds())
        assert 0 == run(module_host, "marks", "ignore", "@service=till", "--all", "--until-surge").returncode
        assert [] == open_kinds()

        client.send_many([(plain, fields)] * 100)
        eventually(lambda: 1 == len(open_kinds()))
        client.send_many([(with_host, fields)] * 100)
        eventually(lambda: 2 == len(open_kinds()))


def test_a_note_is_shown_as_text_and_leaves_the_disk_when_it_is_deleted(module_host):
    host = module_host

    def is_on_disk(text):
        return any(text in path.read_bytes() for path in host.path.parent.rglob("*") if path.is_file())

    with Client(url(host)) as client:
        client.send("the ledger is locked", level="error", service="books")
        client.set_note("the ledger is locked", "first-secret", service="books")
        assert 0 == run(host, "notes", "set", "ledger", "--text", "last-secret \x1b]0;title\x07").returncode
        for command in (["errors", "ledger"], ["error", "ledger"], ["notes", "list"]):
            shown = on_terminal(host, *command)
            assert "last-secret" in shown
            assert "\x07" not in shown
        assert is_on_disk(b"last-secret")

        [note] = client.notes()
        assert 0 == run(host, "notes", "remove", note["id"]).returncode
        assert [] == client.notes()
    wait_until(lambda: not is_on_disk(b"-secret"))
