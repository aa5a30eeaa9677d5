"""A host that returns first from an outage of all says, through every door, that it may lack messages."""

import urllib.request

import pytest

from common.cluster.host_roster import ports_of
from scripts.client import Client, IncompleteWarning
from scripts.light_cli import program as light_program
from tests.support.cluster.loopback_site import site  # noqa: F401 (a fixture)
from tests.support.http_client import client
from tests.support.served import status_of, wait_until_in_sync
from tests.support.waiting import eventually

READS = (
    *("/facade", "/v1/messages", "/v1/messages?position=now", "/v1/counts", "/v1/patterns?by=kind", "/v1/fields"),
    *("/v1/messages/01a20c21-40b9-743e-8cff-65c316df4a96", "/loki/api/v1/query_range?query=%7Ba%3D%22b%22%7D"),
)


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
    for command in (("export",), ("backup", str(tmp_path / "backup"))):
        ended = run(*command)
        assert 1 == ended.returncode
        assert missing[0] in ended.stderr

    with client(addresses[2]) as http:
        for path in READS:
            reply = http.call("GET", path)
            assert missing[0] in reply.headers["x-incomplete"], path
            assert missing[1] in reply.document["may_be_incomplete"], path
    assert missing[0] in reply.document["warnings"][0]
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
