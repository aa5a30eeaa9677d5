"""HTTPS as operators use it: `serve` and `cluster up`, with curl, the command line, the client and Chromium."""

import base64
import hashlib
import os
import subprocess
import sys
from contextlib import closing
from functools import partial

import pytest

from facade.server.certificate import load
from scripts.client import Client
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses, write_config
from scripts.launcher.local_cluster import Cluster
from scripts.shared.load_generator import Writers
from tests.support.certificates import issue, pair_in, served_certificate
from tests.support.manual import blocks
from tests.support.page import CHROMIUM, chromium, errors_of, expect, texts
from tests.support.served import Foreground
from tests.support.servers import hello, serving_http
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("openssl", "curl")
THREEFOLD = ROOT / "scripts" / "threefold"


def run(folder, *command, text="", **environ):
    """Run a program in a folder, with the config.toml there."""
    environ = os.environ | {"THREEFOLD_CONFIG": str(folder / "config.toml"), "REPLIES_DIR": str(folder)} | environ
    options = {"capture_output": True, "text": True, "timeout": 120}
    return subprocess.run(command, cwd=folder, env=environ, input=text, check=False, **options)


class Host:
    """`threefold serve` with two workers, and a certificate of a private CA."""

    def __init__(self, folder):
        self.folder, self.run = folder, partial(run, folder)
        self.address = f"127.77.{os.getpid() % 250}.1:{free_addresses(1)[0].partition(':')[2]}"
        self.url = f"https://{self.address}"
        self.ca = issue(folder / "ca")
        self.live = self.issue("first").copy_to(pair_in(folder))
        (folder / "config.toml").write_text('[storage]\nengine = "embedded"\n[facade]\nworkers = 2\n')
        options = ("--host", self.address, "--tls-cert", "cert.pem", "--tls-key", "key.pem", "--config", "config.toml")
        self.serve = Foreground([THREEFOLD, "serve", *options], folder / "serve.log", cwd=folder)

    def issue(self, name, **options):
        names = f"IP:{self.address.partition(':')[0]}"
        return issue(self.folder / name, "-addext", "basicConstraints=CA:FALSE", issuer=self.ca, names=names, **options)

    def client(self):
        return Client(self.url, ca_file=self.ca.certificate, retry_s=0.0)

    def install(self, pair):
        """Replace the files, and wait until both workers have loaded them."""
        before = len(self.serve.events("TLS certificate reloaded"))
        pair.copy_to(self.live)
        eventually(lambda: len(self.serve.events("TLS certificate reloaded")) >= before + 2)
        eventually(lambda: {served_certificate(self.address) for _ in range(10)} == {pair.der})


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    """A host that is ready; it logs no defect."""
    made = Host(tmp_path_factory.mktemp("https"))
    try:
        assert f"{made.url}/" == made.serve.wait_for("ready")["url"]
        yield made
    finally:
        assert 0 == made.serve.stop()
    assert [] == made.serve.events("unexpected")


def test_commands_and_probes_on_the_host_need_no_option(host):
    """They find the facade, and recognize its certificate."""
    assert 0 == host.run(THREEFOLD, "send", text="from the host\n").returncode
    assert "from the host" in host.run(THREEFOLD, "tail").stdout
    assert "from the host" in host.run(ROOT / "scripts" / "send_get_req.sh").stdout
    eventually(lambda: host.run(sys.executable, "-m", "scripts.launcher.ping", PYTHONPATH=str(ROOT)).returncode == 0)


def test_clients_with_a_url_verify_the_certificate(host):
    """They fail until they are given the CA, and an http URL is told what to change."""
    remote = {"FACADE_URL": host.url, "no_proxy": "*"}
    trusting = remote | {"FACADE_CA_FILE": "ca/cert.pem"}
    assert "FACADE_CA_FILE" in host.run(THREEFOLD, "status", **remote).stderr
    assert "https://" in host.run(THREEFOLD, "status", "--url", f"http://{host.address}").stderr
    eventually(lambda: host.run(THREEFOLD, "status", **trusting).returncode == 0)
    for script in (ROOT / "docs" / "examples" / "curl.sh", ROOT / "scripts" / "send_get_req.sh"):
        assert [60, 0] == [host.run("sh", script, **environ).returncode for environ in (remote, trusting)]


def test_certificates_are_replaced_under_load_without_a_failed_request(host):
    """Kept and new connections and an event stream go on, also while the files do not match. The status warns."""
    expiring, renewed = host.issue("expiring", days=13), host.issue("renewed")

    def warnings():
        return " ".join(client.cluster()["warnings"])

    with host.client() as client, Writers(host.client, 2, "load", pause_s=0.02, batch=10) as writers:
        events = client.events(client.send("before"), {"contains": "renewal"})
        client.send("renewal begins")
        assert "renewal begins" == next(events)["msg"]
        host.install(expiring)
        eventually(lambda: "expires within 14 days" in warnings())

        host.live.certificate.write_bytes(renewed.certificate.read_bytes())
        eventually(lambda: "does not match" in warnings())
        assert host.serve.events("the TLS files were not reloaded")
        assert expiring.der == served_certificate(host.address)

        host.install(renewed)
        eventually(lambda: "TLS" not in warnings())
        client.send("renewal ends")
        assert "renewal ends" == next(events)["msg"]
        events.close()

    assert [] == writers.failures
    assert len(writers.acknowledged) > 10


def test_a_cluster_with_the_certificate_of_the_manual(tmp_path):
    """`cluster up` waits for an HTTPS facade. Commands do not talk to another server that has taken its port."""
    write_config(path := tmp_path / "config.toml", nodes=1, more='[storage]\nengine = "embedded"\n')
    (settings,) = blocks("docs/operate/https.md", "## Use your own certificate", "toml")
    settings = settings.replace('address = "0.0.0.0:5000"\n', "")  # the test keeps its free port on loopback
    path.write_text(path.read_text().replace("[facade]\n", settings))
    assert "cannot read the TLS certificate" in run(tmp_path, THREEFOLD, "config", "check").stderr
    run(tmp_path, "sh", "-c", *blocks("docs/operate/https.md", "## Get a certificate", "sh"))
    with closing(Cluster(path)) as cluster:
        address = cluster.settings.facade.address
        try:
            assert f"https://{address}/" in run(tmp_path, THREEFOLD, "cluster", "up").stdout
            with Client(f"https://{address}", ca_file=tmp_path / "cert.pem") as client:
                assert "hi" == client.get(client.send("hi")).text
        finally:
            cluster.down()

    other = issue(tmp_path / "other")
    with serving_http(hello, tls=lambda: load(other.certificate, other.key).context) as running:
        environ = {"THREEFOLD_FACADE__ADDRESS": running.address}
        assert "certificate is not that in" in run(tmp_path, THREEFOLD, "status", **environ).stderr
        assert 90 == run(tmp_path, ROOT / "scripts" / "send_get_req.sh", **environ).returncode  # curl: wrong public key


@pytest.fixture
def browser(host):
    """Chromium, which trusts the present key of the host and no other."""
    command = ["openssl", "pkey", "-in", host.live.key, "-pubout", "-outform", "der"]
    pin = base64.b64encode(hashlib.sha256(subprocess.check_output(command)).digest()).decode()
    with chromium(f"--ignore-certificate-errors-spki-list={pin}") as started:
        yield started


@pytest.mark.needs(CHROMIUM)
def test_the_page_sends_and_follows_messages(host, browser):
    """It is a secure context, and makes no request without TLS."""
    page, urls = browser.new_page(), []
    errors = errors_of(page)
    page.on("request", lambda request: urls.append(request.url))
    page.goto(host.url)
    with host.client() as client:
        client.send("to the page")
    expect(texts(page).filter(has_text="to the page")).to_have_count(1)
    page.get_by_role("button", name="More").click()
    page.get_by_role("button", name="Send a message").click()
    page.get_by_role("textbox", name="Message").fill("from the page")
    page.keyboard.press("Enter")
    expect(texts(page).filter(has_text="from the page")).to_have_count(1)
    expect(page.get_by_label("The same with curl")).to_contain_text(f"{host.url}/v1/messages")

    assert [] == errors
    assert page.evaluate("isSecureContext")
    assert [] == [url for url in urls if url.startswith("http:")]
