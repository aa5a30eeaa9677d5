"""The source maps that a release has stored open after a full stop, with its config.toml."""

import pytest
import tomlkit

from common.config.migrations.retired_keys import RETIRED_KEYS
from tests.support.cluster.sentry_hosts import add_dsn_at, is_applied, listed_maps, map_of
from tests.support.clusters import up_until_killed
from tests.support.history import HistoryCluster, wait_until
from tests.support.s3 import s3_mock
from tests.support.source_maps import bundle, new_debug_id, poster_at, upload
from tests.support.versions import RELEASES, checkout_of

pytestmark = pytest.mark.needs("git")

RETIRED_SETTINGS = {  # as a user of 0.10.0 may have written them
    "storage": {
        "allow_rollback": False,
        "hot_messages": 2_000,
        "masks_for_all_topics": True,
        "drop_whole_entries": True,
        "mask_fields": ["pin"],
    },
    "topics": {"web": {"drop_whole_entries": True, "mask_fields": ["card"]}},
    "facade": {"loki_prefer_collector": True},
}


def test_source_maps_and_retired_keys_of_0_10_outlive_an_upgrade_and_a_restore(tmp_path):
    """The same config.toml serves both releases, and its masks still apply."""
    for retired in RETIRED_KEYS:
        table = (
            RETIRED_SETTINGS["topics"]["web"] if retired.heading == "topics.*" else RETIRED_SETTINGS[retired.heading]
        )
        assert retired.name in table

    def assert_whole():
        assert maps == wait_until(lambda: listed_maps(address))
        wait_until(lambda: is_applied(address, dsn, debug_id))
        message = {"msg": "paid", "pin": "4711", "card": "4712", "order": "4713"}
        assert 201 == cluster.request("POST", "/v1/messages?topic=web", message)[0]
        return cluster.get("/v1/messages", topic="web")["messages"][-1]["fields"]

    with s3_mock() as s3, s3.in_environment():
        cluster = HistoryCluster(tmp_path, nodes=1, archive={"url": s3.url})
        tables = tomlkit.parse(cluster.path.read_text()).unwrap()
        tables |= {name: tables.get(name, {}) | keys for name, keys in RETIRED_SETTINGS.items()}
        cluster.path.write_text(tomlkit.dumps(tables))
        parts = ["cli", *(spec.name for spec in cluster.specs)]
        cluster.checkouts = dict.fromkeys(parts, checkout_of(RELEASES["0.10.0"], tmp_path))
        address, debug_id = cluster.settings.facade.address, new_debug_id()
        with up_until_killed(cluster):
            dsn = add_dsn_at(address, "shop")
            assert "ok" == upload(poster_at(address), bundle({debug_id: map_of(debug_id)}))[1]["state"]
            maps = listed_maps(address)
            masked_fields = assert_whole()
            assert {"4713"} == {"4711", "4712", "4713"} & {*masked_fields.values()}
            cluster.operate("cluster", "compact")
            cluster.operate("backup", tmp_path / "backup")
            cluster.end()
            objects = dict(s3.objects)

            cluster.checkouts.clear()
            cluster.launch()
            assert masked_fields == assert_whole()
            for source in (tmp_path / "backup", s3.url):
                cluster.end()
                s3.objects = dict(objects)
                cluster.restore(source)
                assert masked_fields == assert_whole()
