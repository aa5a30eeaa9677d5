"""Which field names the service or the host of a message."""

import pytest

from common.query.conditions.condition_tree import Builtin
from common.query.records.service_and_host import may_be_label, source_of
from common.query.values.text_normalisation import HOST_NOTE, SERVICE_NOTE


@pytest.mark.parametrize(
    ("fields", "names"),
    [
        ({"container_name": "box", "app": "shop", "service": "cart"}, ["cart"]),
        ({"job": "logs", "program": "cron", "container_name": "/box"}, ["box"]),
        ({"collector.service": "guess", "job": "logs"}, ["logs"]),
        ({"service.name": "unknown_service:java", "service": "-", "app": " ", "job": "logs"}, ["logs"]),
        ({"_SYSTEMD_UNIT": "nginx.service"}, ["nginx"]),
        ({"unit": "nginx.service"}, ["nginx"]),
        ({"service": "/api"}, ["/api"]),
        ({"unit": "ms"}, []),
        ({"syslogtag": "sshd[41]:"}, ["sshd"]),
        ({"service": "\x1b[31mcart\x1b[0m"}, ["cart"]),
        ({SERVICE_NOTE: "unknown_service", "job": "4711"}, []),
        ({SERVICE_NOTE: "cart", "service": "other"}, ["cart"]),
    ],
)
def test_the_first_usable_field_names_the_service(fields, names):
    assert list(source_of(Builtin.SERVICE, "text", fields).values()) == names


@pytest.mark.parametrize(
    ("fields", "names"),
    [
        ({"hostname": "pod-1", "kubernetes.host": "node-1"}, ["node-1"]),
        ({"collector.host": "shipper", "host": "web-1"}, ["web-1"]),
        ({HOST_NOTE: "-", "host": "example.com"}, []),
        ({}, ["from-text"]),
    ],
)
def test_a_field_names_the_host_before_the_text_does(fields, names):
    text = "Jan  2 03:04:05 from-text sshd[41]: accepted"
    assert list(source_of(Builtin.HOST, text, fields).values()) == names


@pytest.mark.parametrize("job", [7, "12", "0xff", "import-2024", "run-a1b2c3", "\x1b[1m12\x1b[0m"])
def test_the_id_of_a_job_is_no_label(job):
    assert not may_be_label(job)
    assert may_be_label("shop/api-2")
