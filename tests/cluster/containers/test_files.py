"""What Helm and Compose say about the chart and the Compose files."""

import re

import pytest

from common import VERSION
from tests.support.containers import EXAMPLES
from tests.support.kubernetes import CHART, HELM, rendered, run, values_in_manual
from tests.tools import manifests

pytestmark = pytest.mark.needs(HELM)


@pytest.mark.parametrize("name", manifests.FILES)
def test_the_manifests_are_those_of_the_chart(name):
    """`make manifests` writes them."""
    assert manifests.manifest(name) == (manifests.FOLDER / name).read_text()


@pytest.mark.parametrize(
    ("values", "named"),
    [
        ({"hosts": 2}, "hosts"),
        ({"replicas": 3}, "replicas"),
        ({"collector": {"drop": "level=debug"}}, "drop"),
        ({"persistence": {"size": "10"}}, "size"),
        ({"resources": {"limits": {"memory": "0.25Gi"}}}, "at least 512Mi"),
        ({"persistence": {"size": None}}, "size"),
        ({"config": '[facade]\ntls_cert = "a"'}, "tls.existingSecret"),
        ({"names": {"statefulSet": "a" * 30}}, "58 characters"),
        ({"hosts": 3, "persistence": {"existingClaim": "logs"}}, "data-threefold-0"),
        ({"serviceAccount": {"annotations": {"role": "logs"}}}, "serviceAccount.create"),
        ({"extraVolumes": [{"name": "data", "emptyDir": {}}]}, "extra-data"),
    ],
)
def test_a_slip_in_the_values_is_refused(values, named):
    with pytest.raises(ValueError, match=named):
        rendered(values)


def test_an_empty_key_in_a_file_of_values_is_the_same_as_none():
    """And with an existing secret, each run renders the same, as GitOps needs it."""
    empty = {"config": None, "env": None, "collector": {"hostPaths": None, "drop": None, "fields": None}}

    assert rendered({"existingSecret": "mine"}) == rendered({"existingSecret": "mine", **empty})


def test_the_hosts_get_the_account_the_user_and_the_volumes_of_the_manual():
    _, values = values_in_manual()
    objects = rendered(values)
    pod = objects["StatefulSet"]["spec"]["template"]["spec"]
    claims = {volume["name"]: volume.get("persistentVolumeClaim", {}).get("claimName") for volume in pod["volumes"]}
    mounted = {mount["mountPath"]: claims[mount["name"]] for mount in pod["containers"][0]["volumeMounts"]}
    account = objects[f"ServiceAccount/{pod['serviceAccountName']}"]

    assert values["serviceAccount"]["annotations"] == account["metadata"]["annotations"]
    assert {"runAsUser": 1000, "runAsNonRoot": True}.items() <= pod["securityContext"].items()
    assert {"/data": "logs", "/backups": "backups"}.items() <= mounted.items()
    assert "volumeClaimTemplates" not in objects["StatefulSet"]["spec"]


def test_the_platform_may_provide_the_accounts_and_the_user():
    accounts = {"serviceAccount": {"name": "hosts"}, "collector": {"serviceAccountName": "agents"}}
    objects = rendered({**accounts, "podSecurityContext": {"runAsUser": None}})
    host, collector = (objects[kind]["spec"]["template"]["spec"] for kind in ("StatefulSet", "DaemonSet"))

    assert "ServiceAccount" not in objects
    assert ["hosts", "agents"] == [host["serviceAccountName"], collector["serviceAccountName"]]
    assert "runAsUser" not in host["securityContext"]


def test_the_recipe_for_openshift_sets_no_ids():
    """It needs no null, which Helm 4.1.1 removes before the chart sees it."""
    context = rendered({"platformAssignsIds": True})["StatefulSet"]["spec"]["template"]["spec"]["securityContext"]

    assert not {"runAsUser", "runAsGroup", "fsGroup"} & context.keys()
    assert context["runAsNonRoot"]


def test_the_install_of_the_manual_runs_the_image_of_this_version():
    """With a tag that stays the same, an upgrade would keep the old image."""
    manual = (EXAMPLES.parent / "operate/kubernetes.md").read_text()
    settings = re.search(r"(?s)helm install .*?--set (\S+)", manual)[1]
    text = run("helm", "template", "threefold", CHART, "--set", settings)

    assert {VERSION} == set(re.findall(r'image: ".*:(.*)"', text))


def test_the_names_of_services_are_valid_for_any_release():
    """They begin with a letter, and YAML reads them as text."""
    assert "Service/threefold-1st-logs-hosts" in rendered({}, release="1st.logs")
    assert "Service/no" in rendered({"names": {"service": "no"}})


@pytest.mark.parametrize("name", ["compose.yaml", "compose-one-host.yaml"])
def test_compose_accepts_the_file(name):
    run("docker-compose", "--file", EXAMPLES / name, "config", "--quiet")
