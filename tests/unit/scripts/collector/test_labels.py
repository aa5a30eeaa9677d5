"""Tests of scripts.client.collector.labels."""

import json
from types import SimpleNamespace

import pytest

from scripts.client.collector.labels import report_other_drivers


@pytest.mark.parametrize(("reads_journal", "expected"), [(True, {"local"}), (False, {"local", "journald"})])
def test_containers_that_are_not_collected_are_named(tmp_path, reads_journal, expected):
    for driver in ("json-file", "none", "local", "journald"):
        (folder := tmp_path / "containers" / driver).mkdir(parents=True)
        (folder / "hostconfig.json").write_text(json.dumps({"LogConfig": {"Type": driver}}))
    named = set()
    reports = SimpleNamespace(unreadable=lambda name, _: named.add(name.split()[-1]))
    report_other_drivers(str(tmp_path), reports, reads_journal=reads_journal)

    assert expected == named
