"""`--kubernetes`. tests/cluster/containers/test_admission.py checks the names of real controllers."""

from datetime import UTC, datetime

import pytest

from scripts.collector.workload_from_pod_name import with_workload, workload_of

UID = "5f0c1c9e-7b1d-4a53-9d55-0c6f0e6b1a77"
LONG = "kube-prometheus-stack-prometheus-node-exporter-production"


@pytest.mark.parametrize(
    ("pod", "workload"),
    [
        ("shop-7d9f8b6c54-x2kqp", "shop"),
        ("shop-db-6b8c9f7d5-24567", "shop-db"),
        ("shop-db-0", "shop-db"),
        ("redis-7-12", "redis-7"),
        ("shop-db-x2kqp", "shop-db"),
        ("nvidia-driver-535-x2kqp", "nvidia-driver-535"),
        ("backup-29948930-x2kqp", "backup"),
        ("backup-29948930-3-x2kqp", "backup"),
        ("migrate-20261124-x2kqp", "migrate-20261124"),
        ("my-nginx", "my-nginx"),
        ("debug", "debug"),
        ("shop-7d9f8x2kqp", "shop-7d9f8x2kqp"),
        (f"{LONG[:48]}-299489-3-x2kqp", LONG[:48]),
        (f"{LONG[:45]}-2-3-x2kqp", f"{LONG[:45]}-2-3"),
        (f"{LONG[:45]}-2-3-4567894-x2kqp", f"{LONG[:45]}-2-3"),
        (f"{LONG[:52]}-7d9f8x2kqp", LONG[:52]),
        (f"{LONG[:52]}-29948x2kqp", LONG[:52]),
        (f"{LONG}-x2kqp", LONG),
        (f"{LONG}sx2kqp", f"{LONG}s"),
    ],
)
def test_the_workload_is_the_name_without_what_controllers_add(pod, workload):
    assert workload == workload_of(pod)


def write(machine, pod, text, uid=UID):
    machine.write(f"{datetime.now(UTC):%FT%T.%fZ} stdout F {text}\n", f"pods/prod_{pod}_{uid}/app/0.log")


@pytest.mark.slow
def test_the_service_is_the_workload_and_the_host_is_the_node(machine, monkeypatch):
    """A line may still name its service. The `hostname` in a line names the pod."""
    monkeypatch.setattr("scripts.collector.options.POD_LOGS", f"{machine.logs}/pods/*/*/*.log*")
    write(machine, "shop-7d9f8b6c54-x2kqp", '{"msg":"pino","hostname":"shop-7d9f8b6c54-x2kqp"}')
    write(machine, "shop-7d9f8b6c54-x2kqp", '{"msg":"named","service":"billing"}')
    write(machine, "etcd-worker-0", "static", uid=UID.replace("-", ""))
    write(machine, "celery-worker-0", "stateful")
    machine.start(kubernetes=True, field=["collector.host=worker-0"])
    machine.run()

    for text, service in {"pino": "shop", "named": "billing", "static": "etcd", "stateful": "celery-worker"}.items():
        assert [text] == machine.texts(f"@service={service} @host=worker-0 k8s.container.name=app")


@pytest.mark.slow
def test_without_the_option_the_service_stays_the_container(machine):
    write(machine, "shop-7d9f8b6c54-x2kqp", "hello")
    machine.start("pods/*/*/*.log")
    machine.run()

    assert ["hello"] == machine.texts("@service=app")


def test_a_file_of_no_pod_gets_no_workload_and_a_static_pod_must_end_in_its_node():
    assert {"log.file.path": "/a.log"} == with_workload({"log.file.path": "/a.log"}, "node")
    fields = {"k8s.pod.name": "db-0", "log.file.path": f"/pods/prod_db-0_{UID.replace('-', '')}/db/0.log"}
    assert "db" == with_workload(fields, "node")["app"]
