"""Tests of scripts.collector.fields_from_path."""

import json
from types import SimpleNamespace

import pytest

from scripts.collector.fields_from_path import fields_of, report_other_drivers
from scripts.collector.source_interface import SERVICE


@pytest.mark.parametrize(("reads_journal", "expected"), [(True, {"local"}), (False, {"local", "journald"})])
def test_containers_that_are_not_collected_are_named(tmp_path, reads_journal, expected):
    for driver in ("json-file", "none", "local", "journald"):
        (folder := tmp_path / "containers" / driver).mkdir(parents=True)
        (folder / "hostconfig.json").write_text(json.dumps({"LogConfig": {"Type": driver}}))
    for name, text in {"torn": "{", "empty": "{}", "null": "null"}.items():
        (folder := tmp_path / "containers" / name).mkdir()
        (folder / "hostconfig.json").write_text(text)
    named = set()
    reports = SimpleNamespace(unreadable=lambda name, _: named.add(name.split()[-1]))
    report_other_drivers(str(tmp_path), reports, reads_journal=reads_journal)

    assert expected == named


@pytest.mark.parametrize(
    ("config", "expected"),
    [
        (None, {}),
        ({"Image": "nginx", "Labels": None}, {"container_image": "nginx"}),
        ({"Image": "nginx", "Labels": {}}, {"container_image": "nginx"}),
        (
            {"Image": "nginx", "Labels": {"com.docker.compose.service": "web"}},
            {"container_image": "nginx", "compose_service": "web"},
        ),
    ],
)
def test_the_log_of_a_container_gets_the_fields_that_its_settings_have(tmp_path, config, expected):
    (folder := tmp_path / "0123456789abcdef").mkdir()
    (folder / "config.v2.json").write_text(json.dumps({"Name": "/shop", "Config": config}))
    always = {"container_id": "0123456789ab", SERVICE: "0123456789ab", "container_name": "shop"}
    assert always | expected == fields_of(f"{folder}/{folder.name}-json.log.1")


def test_a_file_that_is_only_named_like_the_log_of_a_container_is_a_plain_log():
    assert {"log.file.path": "/srv/shop-json.log", SERVICE: "shop-json"} == fields_of("/srv/shop-json.log")
