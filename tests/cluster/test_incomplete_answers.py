"""A host that returns first from an outage of all says, through every door, that it may lack messages."""

import os
import subprocess
import sys
import urllib.request
from contextlib import closing
from http.client import HTTPConnection

import pytest

from common.cluster.host_roster import ports_of
from scripts.client import Client, IncompleteWarning
from scripts.light_cli import program as light_program
from tests.support.cluster.loopback_site import site  # noqa: F401 (a fixture)
from tests.support.http_client import client
from tests.support.served import LONGEST_S, Foreground, status_of, wait_until_in_sync
from tests.support.versions import PREVIOUS, checkout_of
from tests.support.waiting import eventually

READS = (
    *("/facade", "/v1/messages", "/v1/messages?position=now", "/v1/counts", "/v1/patterns?by=kind", "/v1/fields"),
    "/v1/errors",
    *("/v1/messages/01a20c21-40b9-743e-8cff-65c316df4a96", "/loki/api/v1/query_range?query=%7Ba%3D%22b%22%7D"),
)
TAIL = "/loki/api/v1/tail?query=%7Ba%3D%22b%22%7D"
WEBSOCKET = {
    "Connection": "Upgrade",
    "Upgrade": "websocket",
    "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Key": "A" * 22 + "==",
}


def test_a_stale_host_says_so_until_the_others_have_returned_or_are_removed(site, tmp_path, capsys):  # noqa: F811
    site.config.write_text(site.config.read_text() + '[notify.ops]\nkind = "webhook"\nurl = "http://127.0.0.1:9/"\n')
    addresses = [site.address(number) for number in (1, 2, 3)]
    url, missing = f"http://{addresses[2]}", [ports_of(address).node for address in addresses[:2]]

    def serve(number):
        host = site.serve(number, *site.data(number), "--peers", ",".join(addresses))
        host.wait_for("ready")
        return host

    def run(*arguments):
        return site.run(*arguments, *site.data(3))

    hosts = [serve(number) for number in (1, 2, 3)]
    wait_until_in_sync(*addresses)
    assert 0 == run("send", "early payment").returncode
    hosts[2].stop()
    assert 0 == site.run("send", "late payment", *site.data(1)).returncode
    hosts[1].stop()
    hosts[0].stop()
    serve(3)

    counted = run("count", "payment")
    assert (3, "1") == (counted.returncode, counted.stdout.strip())
    assert all(node in counted.stderr for node in missing)
    assert 0 == run("send", "still writable").returncode
    assert 0 == run("alerts", "add", "payments", "payment", "--notify", "ops").returncode
    assert 3 == light_program.main(["read", "--url", url])
    assert "early payment" in capsys.readouterr().out
    for command, exit_code in (
        (("export",), 1),
        (("backup", str(tmp_path / "backup")), 1),
        (("backup", "--verify", str(tmp_path / "backup")), 1),
        (("cluster", "received"), 3),
        (("erase", "--query", "writable", "--yes"), 1),
    ):
        ended = run(*command)
        assert exit_code == ended.returncode, command
        assert missing[0] in ended.stderr, command
    assert 0 == run("import").returncode

    with client(addresses[2]) as http:
        for path in READS:
            reply = http.call("GET", path)
            assert missing[0] in reply.headers["x-incomplete"], path
            assert missing[1] in reply.document["may_be_incomplete"], path
    assert missing[0] in reply.document["warnings"][0]
    with closing(HTTPConnection(addresses[2], timeout=30)) as connection:
        connection.request("GET", TAIL, headers=WEBSOCKET)
        assert missing[0] in connection.getresponse().headers["X-Incomplete"]
    for stream in ("application/x-ndjson", "text/event-stream"):
        request = urllib.request.Request(f"{url}/v1/messages", headers={"Accept": stream})
        with urllib.request.urlopen(request, timeout=30) as response:
            assert missing[0] in response.headers["X-Incomplete"], stream
    with Client(url) as python, pytest.warns(IncompleteWarning, match=missing[0]):
        python.count("payment")
    eventually(lambda: "may be incomplete" in status_of(addresses[2])["reason"])

    serve(1)
    eventually(lambda: run("count", "payment").stdout.strip() == "2")
    eventually(lambda: missing[0] not in run("count", "payment").stderr)
    assert 3 == run("count", "payment").returncode
    assert 0 == run("cluster", "remove", missing[1], "--force").returncode
    eventually(lambda: run("count", "payment").returncode == 0)
    assert 0 == run("backup", str(tmp_path / "backup")).returncode


def test_a_stale_host_refuses_a_revoked_token_and_one_on_an_empty_disk_only_warns(site, tmp_path):  # noqa: F811
    addresses = [site.address(number) for number in (1, 2)]
    admin = site.run("keys", "init", tmp_path / "secrets").stdout.strip()
    reader = site.run("tokens", "add", "app", "--scope", "read", "--secrets", tmp_path / "secrets").stdout.strip()

    def serve(number):
        options = ("--peers", ",".join(addresses), "--secrets", str(tmp_path / "secrets"))
        host = site.serve(number, *site.data(number), *options)
        host.wait_for("ready")
        return host

    def run(number, *arguments):
        return site.run(*arguments, *site.data(number), FACADE_TOKEN=admin)

    def get(number, token, path="/v1/messages"):
        with client(addresses[number - 1]) as http:
            return http.call("GET", path, headers={"Authorization": f"Bearer {token}"})

    # The first host cannot tell a new cluster from a new disk.
    first = serve(1)
    assert ports_of(addresses[1]).node in get(1, reader).document["may_be_incomplete"]
    assert [] == get(1, reader).document["messages"]
    assert 3 == run(1, "erase", "--query", "Elm", "--yes").returncode
    second = serve(2)
    wait_until_in_sync(*addresses, token=admin)
    eventually(lambda: run(1, "count").returncode == 0)

    leaver = run(1, "tokens", "add", "leaver", "--scope", "read").stdout.strip()
    assert 0 == run(1, "send", "ada lives in Elm Street").returncode
    wait_until_in_sync(*addresses, token=admin)
    second.stop()
    assert 0 == run(1, "erase", "--query", "Elm", "--yes").returncode
    run(1, "tokens", "remove", "leaver")  # It fails, because the second host does not confirm.
    assert 401 == get(1, leaver).status
    first.stop()

    serve(2)
    for token in (leaver, reader):
        refusal = get(2, token)
        assert 503 == refusal.status
        assert f"threefold cluster remove {ports_of(addresses[0]).node}" in refusal.document["message"]
    assert 200 == get(2, admin).status
    assert 200 == get(2, "", "/readyz").status
    assert 0 == run(2, "send", "still writable").returncode

    def knows_the_revocation():
        status = get(2, leaver).status
        assert status in (401, 503)
        return status == 401

    site.serve(1, *site.data(1), "--secrets", str(tmp_path / "secrets"))
    eventually(knows_the_revocation, timeout_s=LONGEST_S)
    # The first host was the last one in sync, so it may serve for a moment before the two logs have merged.
    wait_until_in_sync(*addresses, token=admin)
    eventually(lambda: get(2, reader).status == 200)
    assert ["still writable"] == [message["msg"] for message in get(2, reader).document["messages"]]


def test_the_previous_release_ends_the_notice_and_reads_what_was_stored_meanwhile(site, tmp_path):  # noqa: F811
    previous = checkout_of(PREVIOUS, tmp_path)
    addresses = [site.address(number) for number in (1, 2)]
    peers = ("--peers", ",".join(addresses), "--insecure")
    backup = str(tmp_path / "backup")
    site.serve(1, *site.data(1), *peers).wait_for("ready")
    assert 0 == site.run("send", "ada lives in Elm Street", *site.data(1)).returncode
    assert 1 == site.run("erase", "--query", "Elm", "--yes", *site.data(1)).returncode
    assert 1 == site.run("backup", backup, *site.data(1)).returncode

    program = [sys.executable, "-m", "scripts.cli"]
    options = {"cwd": previous, "env": os.environ | {"THREEFOLD_CONFIG": str(site.config)}}
    assert 0 == subprocess.call([*program, "backup", "--verify", backup], **options)
    serve = [*program, "serve", "--host", addresses[1], *site.data(2), *peers]
    site.started.append(Foreground(serve, tmp_path / "previous.log", **options))
    wait_until_in_sync(*addresses)

    for address, state in zip(addresses, ("unfinished", "interrupted"), strict=True):
        with client(address) as http:
            listed = http.call("GET", "/v1/erasures").document
        assert [state] == [record["state"] for record in listed["erasures"]]
        assert "may_be_incomplete" not in listed
