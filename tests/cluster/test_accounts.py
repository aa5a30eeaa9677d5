"""Who may use real hosts of `threefold serve`: local accounts, removed tokens, and ended sign-ins."""

import json
import re
import shutil
import subprocess

import pytest

from tests.support.cluster.loopback_site import site  # noqa: F401 (a fixture)
from tests.support.http_client import client
from tests.support.served import wait_until_in_sync
from tests.support.waiting import eventually

NOBODY = 65_534
WEBSOCKET = (
    "-HConnection: Upgrade",
    "-HUpgrade: websocket",
    "-HSec-WebSocket-Version: 13",
    "-HSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==",
)


def curl(url, *options, user=0):
    """The status and the body that an account gets. A stream is left after its headers."""
    command = ["curl", "-sg", "--noproxy", "*", "--max-time", "20", "--dump-header", "-", *options, url]
    with subprocess.Popen(command, user=user, cwd="/", stdout=subprocess.PIPE, errors="replace") as process:
        head = ""
        while line := process.stdout.readline().strip():
            head += f"{line}\n"
        body = process.stdout.read() if "content-length" in head.lower() else ""
        process.terminate()
    return int(head.split()[1]), body


@pytest.mark.parametrize("server", ["built-in", "waitress"])
def test_another_account_may_only_send_unless_it_has_a_token(site, server):  # noqa: F811
    site.config.write_text(f"{site.config.read_text()}[facade]\nworkers = 2\n")
    host = site.serve(1, *site.data(1), "--server", server)
    host.wait_for("ready")
    url = f"http://{site.address(1)}"

    status, body = curl(f"{url}/facade", "-HContent-Type: application/json", "-d", '{"msg":"private"}', user=NOBODY)
    assert 200 == status
    assert 401 == curl(f"{url}/v1/messages/{json.loads(body)['uuid']}", "-XDELETE", user=NOBODY)[0]
    assert 200 == curl(f"{url}/metrics", user=NOBODY)[0]
    assert f"user id {NOBODY}" in curl(f"{url}/facade", user=NOBODY)[1]
    assert "private" in curl(f"{url}/facade")[1]
    assert 401 == curl(f"{url}/facade", "-HX-Forwarded-For: 192.0.2.1")[0]
    stream = (f"{url}/v1/messages", "-HAccept: text/event-stream")
    assert 200 == curl(*stream)[0]
    assert 401 == curl(*stream, user=NOBODY)[0]
    if server == "built-in":
        tail = (f'{url}/loki/api/v1/tail?query={{service_name="a"}}', *WEBSOCKET)
        assert 101 == curl(*tail)[0]
        assert 401 == curl(*tail, user=NOBODY)[0]

    # Both the link and a token that the owner adds let that account read.
    (link,) = re.findall(rf"{url}/#FACADE_TOKEN=(\S+)", host.log.read_text())
    added = site.run("tokens", "add", "grafana", "--scope", "read").stdout.strip()
    for token in (link, added):
        assert "private" in curl(f"{url}/facade", f"-HAuthorization: Bearer {token}", user=NOBODY)[1]
    assert 0 == site.run("tokens", "remove", "grafana").returncode
    assert 401 == curl(f"{url}/facade", f"-HAuthorization: Bearer {added}", user=NOBODY)[0]

    shutil.copy(host.log, output := site.folder / "output.log")
    assert 0 == site.run("collect", "--once", "--url", url, output, XDG_STATE_HOME=str(site.folder)).returncode
    stored = curl(f"{url}/facade")[1]
    assert "FACADE_TOKEN=" in stored
    assert link not in stored


def test_a_removal_and_a_sign_out_apply_to_every_host(site, tmp_path):  # noqa: F811
    addresses = [site.address(number) for number in (1, 2, 3)]
    secrets = [tmp_path / f"secrets{number}" for number in (1, 2, 3)]
    admin = site.run("keys", "init", secrets[0]).stdout.split()[-1].split("=")[-1]

    def add_to_file(name, folder):
        return site.run("tokens", "add", name, "--scope", "read", "--secrets", folder).stdout.strip()

    def serve(number):
        options = ("--peers", ",".join(addresses), "--secrets", str(secrets[number - 1]))
        return site.serve(number, *site.data(number), *options)

    def tokens(*arguments, token=admin):
        return site.run("tokens", *arguments, *site.data(1), FACADE_TOKEN=token)

    def statuses(headers):
        replies = []
        for address in addresses:
            with client(address) as http:
                replies.append(http.call("GET", "/v1/messages", headers=headers).status)
        return replies

    def bearer(token):
        return {"Authorization": f"Bearer {token}"}

    shared = add_to_file("ci", secrets[0])
    for folder in secrets[1:]:
        shutil.copytree(secrets[0], folder)
    only_third = add_to_file("third", secrets[2])
    hosts = [serve(number) for number in (1, 2, 3)]
    wait_until_in_sync(*addresses, token=admin)

    ada = tokens("add", "ada", "--scope", "read").stdout.strip()
    assert [200, 200, 200] == statuses(bearer(ada))
    assert ["ada", "admin", "ci", "third"] == [line.split()[0] for line in tokens("list").stdout.splitlines()[1:]]

    refused = tokens("remove", "ci", token="")
    assert 1 == refused.returncode
    assert f"{addresses[1]}, {addresses[2]}" in refused.stderr
    for name, token in (("ci", shared), ("third", only_third)):
        assert 0 == tokens("remove", name).returncode
        assert [401, 401, 401] == statuses(bearer(token))

    way_back = tokens("add", "admin-2", "--scope", "admin", token="")
    assert str(secrets[0]) in way_back.stderr
    eventually(lambda: statuses(bearer(way_back.stdout.strip())) == [200, 401, 401])

    with client(addresses[0]) as http:
        sign_in = ("POST", "/v1/session", json.dumps({"token": admin}), {"Content-Type": "application/json"})
        ended, kept = ({"Cookie": http.call(*sign_in).headers["set-cookie"].partition(";")[0]} for _ in range(2))
        assert [200, 200, 200] == statuses(ended)
        http.call("DELETE", "/v1/session", headers=ended)
    assert [401, 401, 401] == statuses(ended)

    assert 0 == hosts[2].stop()
    incomplete = tokens("remove", "ada")
    assert 1 == incomplete.returncode
    assert f"may still work at {addresses[2]}," in incomplete.stderr
    serve(3)
    wait_until_in_sync(*addresses, token=admin)
    assert 0 == tokens("remove", "ada").returncode
    assert [401, 401, 401] == statuses(bearer(ada))
    assert [401, 401, 401] == statuses(ended)
    assert [200, 200, 200] == statuses(kept)
