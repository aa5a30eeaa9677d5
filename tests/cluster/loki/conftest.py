"""One cluster of three nodes with the seeded log. Sealed and unsealed records alternate in time."""

from contextlib import closing

import pytest

from tests.cluster.loki.client import StrictClient
from tests.cluster.loki.records import random_records
from tests.cluster.loki.reference import line_of
from tests.support.clusters import compact_all, running_cluster

RECORDS = 900
SEALED = 700


@pytest.fixture(scope="package")
def records():
    return random_records(RECORDS)


@pytest.fixture(scope="package")
def lines(records):
    """The log as the reference sees it, oldest first."""
    return sorted(map(line_of, records))


@pytest.fixture(scope="package")
def loki_cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("loki"), engine="embedded") as cluster:
        yield cluster


@pytest.fixture(scope="package")
def loki(loki_cluster, records):
    """A strict client of the filled cluster."""
    with closing(StrictClient(loki_cluster.settings.facade.address)) as client:
        client.ingest(records[:SEALED])
        compact_all(loki_cluster)
        client.ingest(records[SEALED:])
        yield client
