"""Operators' mistakes on real hosts in network namespaces: clusters stay apart, and hosts agree on their settings."""

import json
import shutil
import sys

import pytest

from scripts.launcher.background_processes import ROOT
from tests.chaos.faults.hosts import Hosts
from tests.chaos.faults.stage import stopped
from tests.support.cluster.runbook_site import Site, blocks, commands
from tests.support.processes import run_command
from tests.support.served import LONGEST_S, status_of, wait_until_in_sync
from tests.support.versions import checkout_of
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("ip", "nft", "root")

TWO = "--peers 10.0.0.1,10.0.0.2"
THREE = "--peers 10.0.0.1,10.0.0.2,10.0.0.3"
STRICT = {"THREEFOLD_STORAGE__RETENTION_GB": "0.00001"}


class Machines(Site):
    """Hosts that run this checkout; each has its data in the folder `data`."""

    def __init__(self, hosts, folder):
        super().__init__(hosts, folder, sys.executable)
        (config := folder / "config.toml").write_text('[storage]\nengine = "embedded"\n')
        self.environ |= {"PYTHONPATH": str(ROOT), "THREEFOLD_CONFIG": str(config)}

    def serve(self, number, options="", data="data", **environ):
        return self.start(number, f"threefold serve --host 10.0.0.{number} --data {data} {options}", **environ)

    def refusal(self, number, options="", data="data", **environ):
        """The last line of a start that must fail."""
        host = self.serve(number, options, data, **environ)
        assert 1 == host.wait()
        return host.log.read_text().splitlines()[-1]

    def hide_original(self, number):
        """Make a copy look as it does on another machine, where nothing lies at the path of its original."""
        (self.home(number) / "data" / "home.json").write_text(json.dumps({"path": str(self.home(number) / "gone")}))

    def post(self, number, text):
        """Post as soon as the host is ready."""
        eventually(lambda: status_of(*self.facades(number)), timeout_s=LONGEST_S)
        super().post(number, text)

    def in_sync(self, *numbers):
        return wait_until_in_sync(*self.facades(*numbers))

    def safe(self, *numbers):
        """The status as soon as it is safe; hosts that are in sync may still report different terms."""
        return eventually(lambda: (status := self.in_sync(*numbers))["safe"] and status, timeout_s=LONGEST_S)

    def says(self, number, text):
        """The status at a host, as soon as its reason or a warning has a text."""

        def status():
            found = status_of(*self.facades(number))
            return (
                found and any(self.translated(text) in line for line in (found["reason"], *found["warnings"])) and found
            )

        return eventually(status, timeout_s=LONGEST_S)

    def roster(self, number, data="data"):
        return json.loads((self.home(number) / data / "hosts.json").read_text())


@pytest.fixture
def site(tmp_path):
    """Four hosts on which nothing runs yet."""
    with Hosts(4) as hosts:
        made = Machines(hosts, tmp_path)
        try:
            yield made
        finally:
            made.kill_all()


def reuse_address(site, number, survivor):
    """Give the address of a host to a new cluster with the same name and a strict retention; both must stay apart."""
    before = site.read(survivor)
    site.running[number].kill()
    site.serve(number, data="staging", **STRICT)
    site.post(number, "staging")
    ours = site.says(survivor, f"10.0.0.{number}:5002 is down: it belongs to another cluster")
    theirs = site.says(number, f"of another cluster (id {ours['cluster_id']})")
    site.post(survivor, "later")

    assert ours["safe"] is False
    assert theirs["cluster_id"] not in ("", ours["cluster_id"])
    assert [*before, "later"] == site.read(survivor)
    assert ["staging"] == site.read(number)


@pytest.mark.needs("git")
def test_hosts_agree_on_an_id_after_an_upgrade_and_then_refuse_a_stranger(site, tmp_path):
    """Their earlier version had no cluster id. The stranger has the address of the registry that decides."""
    earlier = checkout_of("4a33425", tmp_path)
    for number in (1, 2):
        line = f"{sys.executable} -m scripts.cli serve --host 10.0.0.{number} --data data {TWO}"
        site.start(number, line, PYTHONPATH=str(earlier))
    assert "cluster_id" not in site.in_sync(1, 2)
    site.post(1, "earlier")
    site.kill_all()
    for number in (1, 2):
        site.serve(number, TWO)

    def have_one_id():
        status = site.in_sync(1, 2)
        ids = {holder.get("cluster_id") for holder in (status, *status["logging_nodes"], *map(site.roster, (1, 2)))}
        return len(ids) == 1 and all(ids)

    eventually(have_one_id)
    assert ["earlier"] == site.read(2)
    reuse_address(site, 1, 2)


def test_founders_that_were_split_become_one_cluster_which_a_typo_and_a_copy_do_not_join(site):
    """The copy gets nothing until it is told to join. A host whose address has changed comes back."""
    site.hosts.split([[1], [2, 4], [3]])
    for number in (1, 2):
        site.serve(number, TWO)
    for number in (1, 2):
        site.post(number, f"side-{number}")
    assert site.roster(1)["cluster_id"] != site.roster(2)["cluster_id"]
    site.hosts.heal()
    cluster_id = site.in_sync(1, 2)["cluster_id"]
    assert ["side-1", "side-2"] == site.read(2)

    assert "check the list for a typo" in site.refusal(3, "--peers 10.0.0.3,10.0.0.4,10.0.0.2")

    shutil.rmtree(site.home(3) / "data")
    site.in_sync(1, 2)
    with stopped(site.running[2].descendants()):  # like a snapshot of its disk
        shutil.copytree(site.home(2) / "data", site.home(3) / "data")
    site.in_sync(1, 2)
    assert "--moved-from" in site.refusal(3, "--peers 10.0.0.1")
    assert "To add it as a further host" in site.refusal(3, "--moved-from 10.0.0.2")
    site.hide_original(3)
    assert "is still running, so this data folder is a copy" in site.refusal(3, "--moved-from 10.0.0.2")
    (site.home(3) / "data" / "hosts.json").unlink()
    site.post(1, "after-the-copy")
    site.serve(3).wait_for("ready")
    assert ["side-1", "side-2"] == site.read(3)
    site.running[3].kill()
    (site.home(3) / "data" / "hosts.json").unlink()
    site.serve(3, "--peers 10.0.0.1")
    site.in_sync(1, 2, 3)

    site.running[3].kill()
    (site.home(3) / "data").rename(site.home(4) / "data")
    ((number, line),) = commands("Change the address of a host")
    site.start(number, f"{line} --data data")
    assert cluster_id == site.safe(1, 2, 4)["cluster_id"]
    assert ["side-1", "side-2", "after-the-copy"] == site.read(4)


def test_a_hand_configured_cluster_does_not_use_a_stranger(site):
    """Not even processes that start later, although the stranger has the first registry in their list."""
    (config,), lines = blocks("A hand-configured cluster", "toml"), commands("A hand-configured cluster")
    site.environ["THREEFOLD_STORAGE__ENGINE"] = "embedded"

    def start(number):
        own = config.replace('address = "10.0.0.1:5000"', f'address = "10.0.0.{number}:5000"')
        (path := site.home(number) / "config.toml").write_text(site.translated(own))
        own_lines = [line.replace("10.0.0.1", f"10.0.0.{number}") for _, line in lines]
        return [site.start(number, line, THREEFOLD_CONFIG=str(path)) for line in own_lines[:-1]]

    running = {number: start(number) for number in (2, 3)}
    site.post(2, "ours")
    for process in (*running[2], *running[3]):
        process.kill()
    site.serve(1, data="staging", **STRICT)
    site.post(1, "staging")
    start(2)
    site.post(2, "later")
    site.says(2, "10.0.0.1:5002 is not used: it belongs to another cluster")

    assert ["ours", "later"] == site.read(2)
    assert ["staging"] == site.read(1)


def test_the_maps_of_two_clusters_stay_apart(site, runtime):
    """Members with one name would merge, so the stranger stops its member until the others have forgotten it."""
    del runtime
    for number in (1, 2):
        site.serve(number, "--peers 10.0.0.1,10.0.0.2 --engine " + ("hazelcast" if number == 2 else "embedded"))
    site.in_sync(1, 2)
    site.says(2, '[storage] engine is "embedded" at 10.0.0.1:5002, but "hazelcast" at 10.0.0.2:5002')
    site.running[1].kill()
    stranger = site.serve(1, "--engine hazelcast", data="staging")
    stranger.wait_for("stopping Hazelcast")

    def has_member():
        return any("java" in child.name() for child in stranger.descendants() if child.is_running())

    eventually(lambda: not has_member())
    site.repeat(2, "threefold cluster remove 10.0.0.1 --force --data data")
    assert "was removed" in site.running[2].wait_for("stopping Hazelcast")["reason"]
    eventually(has_member, timeout_s=LONGEST_S)


def test_settings_that_differ_are_refused_or_not_safe(site, tmp_path):
    """A new host is refused, and so is a copy. A restart is not, because that is how a setting is changed."""
    (tmp_path / "bucket").mkdir()
    archive = {"THREEFOLD_ARCHIVE__URL": f"file://{tmp_path}/bucket", "THREEFOLD_ARCHIVE__LOCAL_GB": "0"}
    for number in (1, 2):
        site.serve(number, TWO, **archive)
    site.in_sync(1, 2)
    assert "[archive] url" in site.refusal(3, "--peers 10.0.0.1")
    assert 2 == len(site.roster(1)["entries"])
    site.serve(3, "--peers 10.0.0.1", **archive, **STRICT)  # another limit endangers nothing
    site.safe(1, 2, 3)
    site.says(1, "nothing is removed by size until all hosts agree")

    site.running[3].kill()
    shutil.copytree(site.home(3) / "data", site.home(4) / "data", ignore=shutil.ignore_patterns("hosts.json"))
    assert "is a copy of" in site.refusal(4, **archive)
    site.hide_original(4)
    assert "would change its archive" in site.refusal(4, **archive)
    site.serve(3)
    site.in_sync(1, 2, 3)
    status = eventually(lambda: (found := status_of(*site.facades(1)))["reason"].startswith("[archive] url") and found)
    assert status["safe"] is False
    assert site.translated('but "" at 10.0.0.3:5002') in status["reason"]


def test_a_removal_keeps_writes_possible_and_reaches_a_host_that_cannot_store_it(site):
    """Not even --force may leave fewer hosts than `min_in_sync`."""
    two_copies = {"THREEFOLD_STORAGE__MIN_IN_SYNC": "2"}
    for number in (1, 2):
        site.serve(number, THREE, **two_copies)
    site.post(1, "two-copies")
    for force in ("", "--force"):
        refused = site.attempt(1, f"threefold cluster remove 10.0.0.2 --data data {force}")
        assert 1 == refused.returncode
        assert "all writes would fail" in refused.stderr
    site.post(1, "still-two")

    third = site.serve(3, THREE, **two_copies)
    site.in_sync(1, 2, 3)
    hosts_file = site.home(3) / "data" / "hosts.json"
    before = hosts_file.read_text()
    run_command("nsenter", "-t", str(third.process.pid), "-m", "mount", "--bind", str(hosts_file), str(hosts_file))
    site.repeat(1, "threefold cluster remove 10.0.0.3 --data data")
    assert 0 == third.wait()
    assert before == hosts_file.read_text()
    site.post(1, "two-again")
    assert ["two-copies", "still-two", "two-again"] == site.read(1)
