"""A real API server admits the chart, and real controllers make its pods. No node runs them."""

import json
from datetime import UTC, datetime, timedelta
from functools import partial

import pytest

from scripts.collector.workload_from_pod_name import workload_of
from tests.support.kubernetes import CHART, HELM, control_plane, run, values_in_manual
from tests.support.waiting import eventually
from tests.tools.manifests import FOLDER

pytestmark = pytest.mark.needs(HELM)

NAME = "payments-reconciliation-and-settlement-worker-for-switzerlandwide"


@pytest.fixture(scope="module")
def call(tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("kubernetes")) as config:
        yield partial(run, config=config)


def objects_in(call, namespace, kinds):
    return json.loads(call("kubectl", "get", kinds, "--namespace", namespace, "--output=json"))["items"]


def test_the_secrets_survive_an_upgrade_a_reinstall_and_helm_template(call):
    """The namespace is too long for the usual name of the headless service. No upgrade drops hosts by a slip."""
    release = ["threefold", CHART, "--namespace=observability"]

    def secrets():
        return next(item["data"] for item in objects_in(call, "observability", "secrets") if item["type"] == "Opaque")

    call("helm", "install", *release, "--create-namespace", "--set=config=null,collector.drop=null")
    first = secrets()
    call("helm", "upgrade", *release, "--reuse-values", "--set=hosts=3,collector.journal=true,tls.existingSecret=tls")
    eventually(lambda: len(objects_in(call, "observability", "pods")) == 3)
    assert first == secrets()
    with pytest.raises(ValueError, match="3 hosts run"):
        call("helm", "upgrade", *release, "--set=image.tag=next")
    call("kubectl", "scale", "statefulset", "threefold", "--namespace=observability", "--replicas=1")
    call("helm", "upgrade", *release, "--set=image.tag=next")

    call("helm", "uninstall", "threefold", "--namespace=observability")
    call("helm", "install", *release)
    with pytest.raises(ValueError, match="immutable"):
        call("kubectl", "apply", "--filename=-", text=call("helm", "template", *release))
    assert first == secrets()


def test_helm_takes_over_the_manifests_with_their_volumes(call):
    """Their namespace enforces the restricted profile, which the hosts meet."""
    for name in ("namespace.yaml", "hosts.yaml", "network-policy.yaml"):
        call("kubectl", "apply", "--filename", FOLDER / name)
    eventually(lambda: len(objects_in(call, "threefold", "pods")) == 3)
    options = ["--namespace=threefold", "--take-ownership", "--force-conflicts", f"--values={FOLDER / 'values.yaml'}"]
    call("helm", "install", "threefold", CHART, *options)

    names = {item["metadata"]["name"] for item in objects_in(call, "threefold", "pvc,services,statefulsets")}
    assert {"data-host-0", "data-host-1", "data-host-2", "facade", "hosts", "host"} == names


def test_no_upgrade_takes_a_host_away_from_its_claim(call):
    release = ["threefold", CHART, "--namespace=claims"]
    _, values = values_in_manual()
    call("helm", "install", *release, "--create-namespace", "--values=-", text=json.dumps(values))
    eventually(lambda: objects_in(call, "claims", "pods"))
    call("helm", "upgrade", *release, "--reset-then-reuse-values", "--set=image.tag=next")
    with pytest.raises(ValueError, match='existingClaim="logs"'):
        call("helm", "upgrade", *release, "--set=image.tag=next")
    assert [] == objects_in(call, "claims", "pvc")


def workload(kind, name, **spec):
    """An object whose pods have its name as a label."""
    labels = {"workload": name, "kind": kind + spec.get("completionMode", "")}
    pod = {"containers": [{"name": "app", "image": "app"}], "restartPolicy": "Never" if "Job" in kind else "Always"}
    spec["template"] = {"metadata": {"labels": labels}, "spec": pod}
    if kind == "CronJob":
        spec = {"schedule": "0 * * * *", "jobTemplate": {"spec": spec}}
    elif kind != "Job":
        spec["selector"] = {"matchLabels": labels}
    group = "batch" if "Job" in kind else "apps"
    return {"apiVersion": f"{group}/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def test_the_collector_finds_the_workload_in_the_names_that_controllers_make(call):
    """Also where they truncate. Of a name with more than 58 characters, that many are left."""
    items = [
        *(workload("Deployment", NAME[:length]) for length in (8, 45, 47, 48, 52, 55, 56, 57, 63)),
        *(workload(kind, NAME[:length]) for kind in ("DaemonSet", "Job") for length in (8, 57, 63)),
        *(workload("StatefulSet", NAME[:length]) for length in (8, 52)),
        *(workload("CronJob", NAME[:length]) for length in (8, 48, 49, 52)),
        *(workload("CronJob", NAME[:length], completionMode="Indexed", completions=1) for length in (7, 47, 51)),
    ]
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node-1"}}
    call("kubectl", "create", "--filename=-", text=json.dumps({"apiVersion": "v1", "kind": "List", "items": [node]}))
    call("kubectl", "patch", "node", "node-1", '--patch={"spec":{"taints":[]}}')
    call("kubectl", "create", "--filename=-", text=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
    overdue = json.dumps({"status": {"lastScheduleTime": f"{datetime.now(UTC) - timedelta(hours=1):%FT%TZ}"}})
    cron_jobs = [item["metadata"]["name"] for item in items if item["kind"] == "CronJob"]
    call("kubectl", "patch", "cronjob", *cron_jobs, "--subresource=status", "--type=merge", f"--patch={overdue}")

    eventually(lambda: len(objects_in(call, "default", "pods")) >= len(items))
    pods = [pod["metadata"] for pod in objects_in(call, "default", "pods")]
    expected = {pod["name"]: pod["labels"]["workload"][:58] for pod in pods}
    assert expected == {name: workload_of(name) for name in expected}
