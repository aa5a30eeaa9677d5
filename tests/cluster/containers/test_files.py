"""What Helm and Compose say about the chart and the Compose files."""

import pytest

from tests.support.containers import EXAMPLES
from tests.support.kubernetes import HELM, rendered, run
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
    ],
)
def test_a_slip_in_the_values_is_refused(values, named):
    with pytest.raises(ValueError, match=named):
        rendered(values)


def test_an_empty_key_in_a_file_of_values_is_the_same_as_none():
    """And with an existing secret, each run renders the same, as GitOps needs it."""
    empty = {"config": None, "env": None, "collector": {"hostPaths": None, "drop": None, "fields": None}}

    assert rendered({"existingSecret": "mine"}) == rendered({"existingSecret": "mine", **empty})


def test_the_names_of_services_are_valid_for_any_release():
    """They begin with a letter, and YAML reads them as text."""
    assert "Service/threefold-1st-logs-hosts" in rendered({}, release="1st.logs")
    assert "Service/no" in rendered({"names": {"service": "no"}})


@pytest.mark.parametrize("name", ["compose.yaml", "compose-one-host.yaml"])
def test_compose_accepts_the_file(name):
    run("docker-compose", "--file", EXAMPLES / name, "config", "--quiet")
