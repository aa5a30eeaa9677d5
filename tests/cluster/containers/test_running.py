"""Runs the image, the Compose file and the chart's pods. `make image` runs these tests on the image that it builds."""

import base64
import json
import os
import re
import shutil
import time
from datetime import UTC, datetime
from itertools import count

import pytest
import yaml

from scripts.client import Client, RefusedError
from scripts.launcher.new_or_unreachable_cluster import is_waiting_for
from tests.chaos.faults.hosts import Hosts
from tests.support.certificates import issue
from tests.support.containers import BUILT, EXAMPLES, Container, Mount, image_in, imitation_of, wait_for_texts
from tests.support.kubernetes import HELM, Node, PodLog, rendered, secret_in, values_in_manual
from tests.support.served import answers_without_key, wait_until_in_sync
from tests.support.versions import PREVIOUS, checkout_of
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("bwrap", "ip", "nft", "root")

SEARCHABLE_S = 15  # after the start; only `make image` checks it, because CI runs other tests at the same time
SHOP = "shop-7d9f8b6c54-x2kqp"


@pytest.fixture(scope="module")
def image(tmp_path_factory):
    return image_in(tmp_path_factory.mktemp("image"))


@pytest.fixture(scope="module")
def hosts():
    with Hosts(3) as hosts:
        yield hosts


@pytest.fixture
def start(image, hosts, tmp_path):
    """Starts a container at the address of a host."""
    containers, numbers = [], count()

    def start(arguments, number=1, **options):
        within = hosts.within(hosts.address(number))
        containers.append(Container(image, arguments, tmp_path / f"{next(numbers)}.out", within=within, **options))
        return containers[-1]

    yield start
    for container in containers:
        container.kill()


@pytest.fixture
def nodes(image, hosts, tmp_path):
    """Three nodes. The pod threefold-N belongs on the Nth, and the service leads to the first."""
    addresses = [hosts.address(number) for number in hosts.numbers]
    nodes = [Node(f"node-{n}", tmp_path / f"node-{n}", image, hosts.within(addresses[n])) for n in range(3)]
    names = [f"{address} threefold-{n}.threefold-hosts.logs.svc.cluster.local" for n, address in enumerate(addresses)]
    for node in nodes:
        (node.root / "etc/hosts").write_text("\n".join([*names, f"{addresses[0]} threefold.logs.svc.cluster.local\n"]))
    yield nodes
    for container in (container for node in nodes for container in node.containers):
        container.kill()


def printed_tokens(container):
    container.wait_for("ready")
    return re.findall("(?m)^FACADE_TOKEN=(.+)$", container.log.read_text())


def check_start_time(started_s):
    seconds = time.monotonic() - started_s
    print(f"searchable after {seconds:.1f} s")  # noqa: T201
    assert seconds < SEARCHABLE_S or not os.environ.get(BUILT)


def check_refused(url, token, **options):
    with Client(url, token, **options) as client, pytest.raises(RefusedError) as refusal:
        list(client.read())
    assert (403 if token else 401) == refusal.value.status


def check_probes(container, objects):
    (spec,) = objects["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    for probe in (spec["livenessProbe"], spec["readinessProbe"]):
        if "exec" in probe:
            assert (0, "") == container.execute(*probe["exec"]["command"])


def test_the_image_needs_only_a_volume_and_prints_its_token_once(start, image, hosts, tmp_path):
    """The second start has a file and arguments of the user, which do not open the host."""
    data, url, started_s = image.new_volume(tmp_path / "data", "/data"), f"http://{hosts.address(1)}", time.monotonic()
    first = start([], mounts=[data])
    (token,) = printed_tokens(first)
    assert 0 == first.execute("threefold", "send", "--token", token, "hello")[0]
    wait_for_texts(f"{url}:5000", token, ["hello"])
    check_start_time(started_s)
    check_refused(f"{url}:5000", "")
    assert '"warning"' not in first.log.read_text()
    assert 0 == first.stop()

    (file := tmp_path / "config.toml").write_text("[storage]\nretention_days = 7\n")
    mounts = [data._replace(target="/mnt"), Mount(file, "/etc/threefold/config.toml")]
    second = start(["serve", "--data", "/mnt"], mounts=mounts)
    assert [] == printed_tokens(second)
    wait_for_texts(f"{url}:5000", token, ["hello"])
    check_refused(f"{url}:5000", "")
    assert (0, "") == second.execute("threefold", "health")
    _, another = second.execute("threefold", "tokens", "add", "admin-2", "--scope", "admin")
    wait_for_texts(f"{url}:5000", another.split()[0], ["hello"])


def test_another_user_is_told_who_must_own_the_volume(start, image, tmp_path):
    container = start([], mounts=[image.new_volume(tmp_path / "data", "/data")], user="1000:1000")

    assert 1 == container.wait()
    assert "make user 1000 its owner" in container.log.read_text()


def test_a_module_is_open_to_the_network_only_on_request(start, image, hosts, tmp_path):
    """A file of the user requires no token. Without a file, the host does, and its node answers only its own key."""
    command = ["scripts.cli", "serve", "--engine", "embedded", "--host"]
    file = Mount(EXAMPLES / "config.toml", "/etc/threefold/config.toml", is_read_only=True)
    mounts = [image.new_volume(tmp_path / "1", "/data"), file]
    refused = start([*command, hosts.address(1)], 1, mounts=mounts)
    without_file = start([*command, hosts.address(2)], 2, mounts=[image.new_volume(tmp_path / "2", "/data")])
    assert 1 == refused.wait()
    with_file = start([*command, hosts.address(1), "--insecure"], 1, mounts=mounts)

    assert [] == printed_tokens(with_file)
    wait_for_texts(f"http://{hosts.address(1)}:5000", "", [])
    assert (0, "") == with_file.execute("threefold", "health")
    assert 1 == len(printed_tokens(without_file))
    check_refused(f"http://{hosts.address(2)}:5000", "")
    assert answers_without_key(f"{hosts.address(1)}:5002")
    assert not answers_without_key(f"{hosts.address(2)}:5002")
    assert (0, "") == without_file.execute("threefold", "health")


def test_the_three_hosts_of_compose_share_secrets_that_are_made_once(start, image, hosts, tmp_path):
    services = yaml.safe_load((EXAMPLES / "compose.yaml").read_text())["services"]
    secrets = image.new_volume(tmp_path / "secrets", "/tokens")
    shell = image._replace(config=image.config | {"Entrypoint": services["secrets"]["entrypoint"]})

    def make_secrets():
        making = Container(shell, services["secrets"]["command"], tmp_path / "made", within=(), mounts=[secrets])
        assert 0 == making.wait()
        return re.findall("(?m)^FACADE_TOKEN=(.+)$", making.log.read_text())

    (token,) = make_secrets()
    assert [] == make_secrets()
    file = Mount(EXAMPLES / "config.toml", "/etc/threefold/config.toml", is_read_only=True)
    for number in hosts.numbers:
        command = [
            re.sub(r"172\.30\.0\.1(\d)", lambda found: hosts.address(int(found[1])), word)
            for word in services[f"host{number}"]["command"]
        ]
        data = image.new_volume(tmp_path / f"data{number}", "/data")
        start([*command, "--engine", "embedded"], number, mounts=[data, file, secrets._replace(is_read_only=True)])

    wait_until_in_sync(*(f"{hosts.address(number)}:5000" for number in hosts.numbers), token=token)
    check_refused(f"http://{hosts.address(1)}:5000", "")
    assert not answers_without_key(f"{hosts.address(1)}:5002")


def test_compose_collects_the_other_containers_with_a_token_that_only_writes(start, image, hosts, tmp_path):
    services = yaml.safe_load((EXAMPLES / "compose-one-host.yaml").read_text())["services"]
    (tmp_path / "hosts").write_text(f"{hosts.address(1)} host\n")
    url = f"http://{hosts.address(1)}:5000"

    def write(container, image_name, text):
        (folder := tmp_path / "var/lib/docker/containers" / container).mkdir(parents=True, exist_ok=True)
        (folder / "config.v2.json").write_text(json.dumps({"Name": container, "Config": {"Image": image_name}}))
        with (folder / f"{container}-json.log").open("a") as file:
            print(
                json.dumps({"log": f"{text}\n", "stream": "stdout", "time": f"{datetime.now(UTC):%FT%T}Z"}), file=file
            )

    def up(name, number):
        service, mounts = services[name], [Mount(tmp_path / "hosts", "/etc/hosts")]
        for source, target, *flags in (volume.split(":") for volume in service["volumes"]):
            mounts.append(image.new_volume(tmp_path / source.lstrip("/"), target)._replace(is_read_only="ro" in flags))
        options = {"environ": service.get("environment", {}), "capabilities": service.get("cap_add", ())}
        return start(service["command"], number, mounts=mounts, user=service.get("user", ""), **options)

    write("web", "nginx", "first")
    started_s = time.monotonic()
    (token,) = printed_tokens(host := up("host", 1))
    write("store", services["host"]["image"], "own output")
    collector = up("collector", 2)
    wait_for_texts(url, token, ["first"])
    check_start_time(started_s)
    check_refused(url, (tmp_path / "tokens" / "collector").read_text())
    assert (0, "") == collector.execute("threefold", "health")

    assert [0, 0] == [collector.stop(), host.stop()]
    write("web", "nginx", "second")
    up("host", 1).wait_for("ready")
    up("collector", 2)
    wait_for_texts(url, token, ["first", "second"])


@pytest.mark.needs(HELM)
@pytest.mark.parametrize("size", [1, 3])
def test_the_pods_of_the_chart_store_each_line_once_across_a_restart(nodes, hosts, size):
    """While they are stopped, the kubelet rotates twice. Their own output is not collected.

    Three hosts keep running while their collector restarts. The upgrade in the next test restarts each of them.
    """
    sources = (
        '[[source]]\npatterns = ["/var/log/pods/prod_shop-*/*/*.log*"]\nfields = { team = "a" }' if size == 3 else ""
    )
    collector = {"drop": ['"costs $(NODE_NAME)"'], "fields": {"cluster": "prod"}, "sources": sources}
    objects = rendered({"hosts": size, "collector": collector})
    token, url = secret_in(objects["Secret"], "admin.token"), f"http://{hosts.address(1)}:5000"
    log = PodLog(nodes[0].root, "prod", SHOP, "app")
    log.write("rotated before the start")
    log.rotate()
    log.write('{"msg":"first","hostname":"the-pod"}', "costs $(NODE_NAME)")
    for kind, pod in {"StatefulSet": "threefold-0", "DaemonSet": "threefold-collector-x2kqp"}.items():
        (container,) = objects[kind]["spec"]["template"]["spec"]["containers"]
        PodLog(nodes[0].root, "logs", pod, container["name"]).write("own output")

    def start_pods(host_count):
        pods = [nodes[number].start(objects, "StatefulSet", f"threefold-{number}") for number in range(host_count)]
        return [nodes[0].start(objects, "DaemonSet", "threefold-collector-x2kqp"), *pods]

    started_s, pods, expected = time.monotonic(), start_pods(size), ["rotated before the start", "first"]
    wait_for_texts(url, token, expected)
    check_start_time(started_s)
    wait_until_in_sync(*(f"{hosts.address(number + 1)}:5000" for number in range(size)), token=token)
    check_probes(pods[-1], objects)
    check_refused(url, secret_in(objects["Secret"], "collector.token"))

    log.write("before the stop")
    restarted_hosts = 1 if size == 1 else 0
    assert {0} == {pod.stop() for pod in pods[: 1 + restarted_hosts]}
    for text in ("during the stop", "in the next file"):
        log.write(text)
        log.rotate()
    log.write("before the start")
    start_pods(restarted_hosts)
    expected += ["before the stop", "during the stop", "in the next file", "before the start"]
    wait_for_texts(url, token, expected, "@service=shop @host=node-0 cluster=prod" + (" team=a" if sources else ""))
    for text in ("while it runs", "after a rotation"):
        log.write(text)
        log.rotate()
    wait_for_texts(f"http://{hosts.address(size)}:5000", token, [*expected, "while it runs", "after a rotation"])


@pytest.mark.needs(HELM)
def test_the_pods_of_the_previous_chart_are_upgraded_one_by_one(nodes, hosts, tmp_path):
    """In the order of the StatefulSet controller. Helm keeps the Secret."""
    previous = checkout_of(PREVIOUS, tmp_path)
    old_image = imitation_of(previous, tmp_path / "old-image")
    old = rendered({"hosts": 3}, chart=previous / "docs/examples/chart")
    new = rendered({"hosts": 3}) | {key: item for key, item in old.items() if item["kind"] == "Secret"}
    token, facades = secret_in(old["Secret"], "admin.token"), [f"{hosts.address(n)}:5000" for n in hosts.numbers]
    pods = [node.start(old, "StatefulSet", f"threefold-{n}", image=old_image) for n, node in enumerate(nodes)]
    collector = nodes[0].start(old, "DaemonSet", "threefold-collector-x2kqp", image=old_image)
    (log := PodLog(nodes[0].root, "prod", SHOP, "app")).write("before")
    wait_until_in_sync(*facades, token=token)
    expected = ["before"]

    for number in (2, 1, 0):
        assert 0 == pods[number].stop()
        log.write(f"collected without {number}")
        with Client(f"http://{facades[number - 1]}", token) as client:
            client.send(f"sent without {number}")
        expected += [f"collected without {number}", f"sent without {number}"]
        pods[number] = nodes[number].start(new, "StatefulSet", f"threefold-{number}")
        wait_until_in_sync(*facades, token=token)

    assert 0 == collector.stop()
    log.write("after")
    nodes[0].start(new, "DaemonSet", "threefold-collector-b7bq7")
    for facade in facades:
        wait_for_texts(f"http://{facade}", token, [*expected, "after"])
        check_refused(f"http://{facade}", "")
    check_probes(pods[0], new)


@pytest.mark.needs(HELM)
def test_one_host_with_https_grows_into_three(nodes, hosts, tmp_path):
    """In the order of the StatefulSet controller: it adds the new pods, and then replaces the first one.

    The new pods cannot reach the first one at their start, and that one later loses its volume. The collector's values
    and the user are those of the manual.
    """
    typical, further = values_in_manual()
    names = ",".join(["DNS:threefold.logs.svc.cluster.local", *(f"IP:{hosts.address(n)}" for n in hosts.numbers)])
    pair, values = issue(tmp_path / "tls", names=names), {"tls": {"existingSecret": "tls"}}
    values["collector"] = typical["collector"] | {"heartbeat": ""}
    values["podSecurityContext"] = further["podSecurityContext"]
    files = {"tls.crt": pair.certificate, "tls.key": pair.key, "ca.crt": pair.certificate}
    data = {key: base64.b64encode(file.read_bytes()) for key, file in files.items()}
    one = rendered(values) | {"Secret/tls": {"data": data}}
    three = one | {"StatefulSet": rendered(values | {"hosts": 3})["StatefulSet"]}
    token, options = secret_in(one["Secret"], "admin.token"), {"ca_file": str(pair.certificate)}
    (log := PodLog(nodes[0].root, "prod", SHOP, "app")).write("alone")
    PodLog(nodes[0].root, "web", "ingress-nginx-controller-7d9f8b6c54-b7bq7", "controller").write(
        f'10.0.0.9 - - [{datetime.now(UTC):%d/%b/%Y:%T %z}] "GET /dropped HTTP/1.1" 200 5 "-" "curl" 80 0.002 [shop] []'
    )
    first = nodes[0].start(one, "StatefulSet", "threefold-0")
    nodes[0].start(one, "DaemonSet", "threefold-collector-x2kqp")
    wait_for_texts(f"https://{hosts.address(1)}:5000", token, ["alone"], **options)

    hosts.split([[1], [2, 3]])
    try:
        added = [nodes[number].start(three, "StatefulSet", f"threefold-{number}") for number in (1, 2)]
        founder = "threefold-0.threefold-hosts.logs.svc.cluster.local:5000"
        eventually(lambda: all(is_waiting_for(founder, f"{hosts.address(number)}:5000") for number in (2, 3)))
    finally:
        hosts.heal()
    for pod in added:
        pod.wait_for("ready")
    assert 0 == first.stop()
    shutil.rmtree(nodes[0].root / "var/lib/kubelet/threefold-0/data")
    wait_for_texts(f"https://{hosts.address(3)}:5000", token, ["alone"], **options)
    nodes[0].start(three, "StatefulSet", "threefold-0")
    log.write("together")
    wait_for_texts(f"https://{hosts.address(2)}:5000", token, ["alone", "together"], **options)
