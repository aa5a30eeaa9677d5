"""Source maps at real hosts: while hosts die, in backups, beside the previous release, and among costly uploads."""

import itertools
import os
import secrets
import zipfile
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from scripts.launcher.background_processes import ROOT
from tests.support.cluster.loopback_site import site  # noqa: F401 (a fixture)
from tests.support.cluster.sentry_hosts import (
    GROWTH_MIB,
    HOSTS,
    MIB,
    add_dsn_at,
    call,
    is_applied,
    listed_maps,
    map_of,
    peak_memory_mib,
    status_of_post,
)
from tests.support.forking import templates
from tests.support.sentry import envelope, event
from tests.support.served import LONGEST_S, Foreground, wait_until_in_sync
from tests.support.servers import facade_on
from tests.support.source_maps import (
    API,
    FORM,
    bundle,
    bundle_of,
    form,
    new_debug_id,
    poster_at,
    source_map,
    upload,
)
from tests.support.versions import PREVIOUS, checkout_of
from tests.support.waiting import eventually


def test_a_map_outlives_two_of_three_hosts_and_a_restore(site, tmp_path):  # noqa: F811 (a fixture)
    """Like a load balancer, the tool sends each request to the next host. The survivor has assembled nothing."""
    addresses = [site.address(number) for number in HOSTS]
    hosts = [site.serve(number, *site.data(number), "--peers", ",".join(addresses)) for number in HOSTS]
    wait_until_in_sync(*addresses)
    dsn, debug_id = add_dsn_at(addresses[0], "shop"), new_debug_id()
    in_turn = itertools.cycle(addresses)

    def post(path, *rest):
        return poster_at(addresses[0] if "assemble" in path else next(in_turn))(path, *rest)

    assert "ok" == upload(post, bundle({debug_id: map_of(debug_id)}), chunk_bytes=30_000)[1]["state"]
    for host in hosts[:2]:
        host.kill()
    eventually(lambda: is_applied(addresses[2], dsn, debug_id), timeout_s=LONGEST_S)

    assert 0 == site.run("backup", str(tmp_path / "backup"), *site.data(3)).returncode
    hosts[2].kill()
    replacement = site.serve(4, *site.data(4))
    replacement.wait_for("ready")
    assert 0 == replacement.stop()
    restored = site.run("restore", str(tmp_path / "backup"), "--replace", *site.data(4))
    assert 0 == restored.returncode, restored.stderr
    site.serve(4, *site.data(4)).wait_for("ready")
    eventually(lambda: is_applied(site.address(4), dsn, debug_id), timeout_s=LONGEST_S)


@pytest.mark.needs("git")
def test_the_previous_release_applies_the_maps_of_this_one(site, tmp_path):  # noqa: F811 (a fixture)
    """First it runs beside an upgraded host, which uploads and deletes. Then that host is rolled back, and upgraded."""
    earlier = checkout_of(PREVIOUS, tmp_path)
    new, old = addresses = [site.address(1), site.address(2)]

    def serve(number, checkout):
        options = ("--host", site.address(number), *site.data(number), "--peers", ",".join(addresses))
        command = [*templates.python_m_in(checkout), "scripts.cli", "serve", *options]
        environ = os.environ | {"THREEFOLD_CONFIG": str(site.config), "THREEFOLD_INSECURE": "true"}
        site.started.append(Foreground(command, tmp_path / f"{len(site.started)}.log", cwd=checkout, env=environ))
        return site.started[-1]

    first, second = serve(1, ROOT), serve(2, earlier)
    wait_until_in_sync(*addresses)
    dsn, kept, deleted = add_dsn_at(new, "shop"), new_debug_id(), new_debug_id()
    assert 200 == upload(poster_at(new), bundle({kept: map_of(kept), deleted: map_of(deleted)}))[0]
    assert 200 == call(new, "DELETE", f"/v1/source-maps/{deleted}").status
    eventually(lambda: first.events("source maps erased"), timeout_s=LONGEST_S)

    assert 0 == first.stop()
    rolled_back = serve(1, earlier)
    wait_until_in_sync(*addresses)
    assert 0 == site.run("cluster", "compact", *site.data(2)).returncode
    for address in (new, old):
        assert [kept] == list(eventually(partial(listed_maps, address)))
        assert [] == call(address, "GET", "/v1/messages").document["messages"]
        assert [] == call(address, "GET", "/facade").document["logs"]
    assert "" == site.run("export", *site.data(2)).stdout
    assert is_applied(old, dsn, kept)

    assert 0 == rolled_back.stop()
    serve(1, ROOT)
    wait_until_in_sync(*addresses)
    assert [kept] == list(eventually(lambda: listed_maps(new)))
    assert is_applied(new, dsn, kept)
    assert '"level":"error"' not in second.log.read_text()


def test_costly_uploads_take_limited_memory_while_events_are_stored(embedded_cluster):
    def with_map(content):
        return bundle_of([("a.js.map", "source_map", new_debug_id(), content)])

    bomb = with_map(bytes(200 * MIB))
    declared_size = (200 * MIB).to_bytes(4, "little")
    refused = [
        bomb,
        bomb.replace(declared_size, (100).to_bytes(4, "little")),  # It claims to be small.
        with_map(b'{"version": 3, "mappings": "!", "sources": [%b0]}' % (b"0," * 15 * MIB)),
        with_map(b"[" * 30 * MIB),
        bundle_of([(f"{number}", "source", None, b"") for number in range(40_000)], manifest="{}"),
    ]
    large = bundle_of(
        [("a.js.map", "source_map", new_debug_id(), source_map("f();" * 7 * MIB))], method=zipfile.ZIP_STORED
    )

    with facade_on("built-in", embedded_cluster.path) as (address, process), ThreadPoolExecutor(8) as pool:
        service, post = f"costly-{secrets.token_hex(4)}", poster_at(address)
        dsn = add_dsn_at(address, service)
        assert 200 == status_of_post(address, dsn, envelope(event()))
        before_mib = peak_memory_mib(process)

        answers = [pool.submit(upload, post, data, service) for data in (*refused, large)]
        answers.append(pool.submit(post, f"{API}/chunk-upload/", form(bytes(200 * MIB)), FORM))
        meanwhile = {status_of_post(address, dsn, envelope(event())) for _ in range(10)}

        assert [413, 400, 400, 400, 400, 200, 413] == [answer.result()[0] for answer in answers]
        assert {200} == meanwhile
        assert peak_memory_mib(process) - before_mib < GROWTH_MIB
