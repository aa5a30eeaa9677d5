"""Clusters in which this release runs beside the previous one, or meets an older one."""

import copy
import itertools
import time
from functools import partial

import pytest
from msgspec.structs import replace

from common import ids
from common.cluster.peer_version_check import UPGRADE_ADVICE
from common.security.tokens import digest_of
from tests.support.clusters import another_facade, compact_all, up_until_killed
from tests.support.history import HistoryCluster, history_cluster, repeating, wait_until
from tests.support.http_client import client
from tests.support.receiver import Receiver
from tests.support.s3 import s3_mock
from tests.support.shipper import DAY_S, HOUR_S, Consumer, Shipper, between
from tests.support.versions import PREVIOUS, RELEASES, checkout_of, start_unready

pytestmark = pytest.mark.needs("git")

OUTDATED = list(RELEASES.values())[-2]  # the release before the previous one, whose frames are the same as ours
SWITCHES = (  # the processes that change their release before each comparison; the second time, they go back
    (),
    ("messages-1", "logging-1"),
    ("messages-1", "logging-2", "registry-1", "logging-1"),
    ("messages-1", "logging-1"),
)
SCANS = (
    ("/v1/messages", {"limit": 50, "order": "desc"}),
    ("/v1/messages", {"q": "failed -host=host-3", "limit": 20}),
    ("/v1/messages", {"q": '| extract "request-<number> failed <rest>" | number>1000', "limit": 5}),
    ("/v1/counts", {"step": "1h"}),
    ("/v1/counts", {"step": "1d", "by": "host", "tz": "Europe/Berlin"}),
    ("/v1/counts", {"step": "all", "q": "failed", "group": "host,@topic", "of": "ms", "sort": "sum", "bins": 5}),
    ("/v1/fields", {}),
    ("/v1/patterns", {"q": "failed"}),
)
ANALYSES = (  # These read one hour. Each has the property with its result.
    ("/v1/changes", {"q": "failed", "ranked": "true"}, "changes"),
    ("/v1/counts", {"step": "all", "q": "failed", "group": "@record(kind)"}, "counts"),
    ("/v1/table", {"q": 'failed @record(kind) != "other" | stats count()'}, "rows"),
    ("/v1/counts", {"step": "all", "q": "> failed | math len(@record(kind)) as size | where size>0"}, "counts"),
    ("/v1/table", {"q": "saving | format redis | stats count() by pid"}, "rows"),
    ("/v1/patterns", {"q": "failed", "by": "kind"}, "patterns"),
    ("/v1/counts", {"step": "all", "q": "@record(release) = 1.4.2", "group": "@record(environment)"}, "counts"),
)
REDIS_LINE = "7:M 01 Jan 2021 05:00:00.000 * Background saving started"


@pytest.fixture
def s3():
    with s3_mock() as server, server.in_environment():
        yield server


@pytest.fixture
def receiver():
    with Receiver() as server:
        yield server


@pytest.fixture
def previous(tmp_path, s3, receiver):
    """A cluster of the previous release with an archive, the topic `audit` and the destination `ops`."""
    archive, topics = {"url": s3.url, "local_gb": 0.00002}, {"audit": {"erasable": False}}
    cluster = HistoryCluster(tmp_path, nodes=2, segment_records=600, archive=archive, topics=topics)
    settings = cluster.path.read_text().replace("[facade]", "[facade]\ndeadline_s = 60")  # a busy machine fails no post
    cluster.path.write_text(f'{settings}[notify.ops]\nkind = "webhook"\nurl = "{receiver.url}"\n')
    cluster.checkouts = dict.fromkeys([spec.name for spec in cluster.specs], checkout_of(PREVIOUS, tmp_path))
    with up_until_killed(cluster):
        yield cluster


@pytest.fixture
def with_token(previous, tmp_path):
    """Returns the status of a request to a new facade that has the tokens `admin` and `leaked` in its file."""
    (folder := tmp_path / "secure").mkdir()
    entry = '[[token]]\nname = "{}"\nscopes = ["admin", "read"]\nsha256 = "{}"\n'
    (folder / "tokens.toml").write_text("".join(entry.format(name, digest_of(name)) for name in ("admin", "leaked")))
    (folder / "tokens.toml").chmod(0o600)

    def status(token, method, path):
        with client(address) as http:
            return http.call(method, path, headers={"Authorization": f"Bearer {token}"}).status

    with another_facade(previous, folder, THREEFOLD_SECURITY__TOKENS=str(folder / "tokens.toml")) as address:
        yield status


def test_a_rolling_upgrade_fails_no_post_and_changes_no_answer(previous, with_token, s3, receiver, tmp_path):
    """An old and a new facade use old, mixed and new nodes, and two processes are rolled back on the way.

    Rules that either facade has stored report every match. A search that was saved and a token that was revoked on old
    nodes stay so. Afterwards the bucket alone restores the log.
    """
    cluster, checkout = previous, previous.checkouts["facade"]
    shipper, consumer, audited, began_s = Shipper(cluster), Consumer(cluster), [], time.time()
    ship_history(shipper, began_s)
    last_hour_of_history = between(began_s - DAY_S - 3_000, began_s - DAY_S + 600)

    def scan(facade):
        scans = [answer(facade, path, query | between(began_s - 3 * DAY_S, began_s - 60)) for path, query in SCANS]
        analyses = [answer(facade, path, query | last_hour_of_history)[key] for path, query, key in ANALYSES]
        assert all(analyses), analyses
        return scans + analyses

    with another_facade(cluster, tmp_path) as address:
        facades, expected = {"old": cluster, "new": through(cluster, address)}, scan(cluster)
        for name, facade in facades.items():
            rule = {"query": "audited", "topic": ["audit"], "notify": ["ops"], "cooldown": "0s"}
            assert 201 == (reply := facade.request("PUT", f"/v1/alerts/{name}", rule))[0], reply
        assert 201 == (reply := facades["new"].request("PUT", "/v1/searches/failures", {"query": "failed"}))[0], reply
        assert 200 == with_token("admin", "DELETE", "/v1/tokens/leaked")
        turns = itertools.cycle(facades.values())

        def write(batches):
            shipper.cluster = facade = next(turns)
            if next(batches, None):
                shipper.erase(shipper.ship_now(200)[7])  # enough to be packed
                shipper.ship_now(10, keyed=True)
            record = {"msg": f"audited {len(audited)}", "fields": {"host": "audit"}}
            entry = shipper.ledger.add(record["msg"], record["fields"], ids.now_ms(), topic="audit")
            status, stored = facade.request("POST", "/v1/messages?topic=audit", record)
            assert 201 == status, stored
            shipper.ledger.acknowledged(entry, stored["id"])
            audited.append(stored["id"])

        for names in SWITCHES:
            batches = iter([True] * len(facades))  # limited, so that a slow machine does not get more work
            with repeating(partial(write, batches), pause_s=1.0):
                for name in names:
                    change_release(cluster, name, checkout)
            wait_until(lambda: all(reported(receiver, rule) >= len(audited) for rule in facades))
            for facade in facades.values():
                assert expected == scan(facade)
                assert sorted(audited) == [message["id"] for message in facade.messages(topic="audit")]
                assert 403 == facade.request("DELETE", f"/v1/messages/{min(audited)}")[0]
                assert ["new", "old"] == sorted(rule["name"] for rule in facade.get("/v1/alerts")["alerts"])
                assert UPGRADE_ADVICE not in facade.warnings()
                assert_logql_finds(facade, '{host="audit"} |= "audited"', len(audited))
            assert {*shipper.stored, *audited} <= consumer.catch_up().keys()
            assert "failed" == facades["new"].get("/v1/searches/failures")["query"]
            assert [200, 401] == [with_token(token, "GET", "/v1/topics") for token in ("admin", "leaked")]

    assert [] == [entry.text for entry in shipper.ledger.entries if not entry.id], "posts have failed"
    assert ["facade"] == list(cluster.checkouts)
    assert_bucket_restores_all(cluster, shipper, s3)


def ship_history(shipper, began_s):
    """Archive records that are two days old, and leave some of yesterday in the journal."""
    history = shipper.records(began_s - 2 * DAY_S + 20 * number for number in range(1_300))
    shipper.ship([record | {"ms": number % 97} for number, record in enumerate(history)])
    compact_all(shipper.cluster)
    shipper.ship(shipper.records([began_s - DAY_S] * 300, keyed=True))
    shipper.ship(shipper.records([began_s - DAY_S], log=REDIS_LINE))
    shipper.ship(shipper.records([began_s - DAY_S], log="the payment has failed", level="error"))
    shipper.ship(shipper.records([began_s - DAY_S], log="deployed", release="1.4.2", env="staging"))


def assert_bucket_restores_all(cluster, shipper, s3):
    shipper.cluster = cluster
    shipper.assert_all_reads()
    cluster.checkouts.clear()
    compact_all(cluster)
    cluster.restore(s3.url)
    shipper.assert_messages()
    assert 2 == len(cluster.get("/v1/alerts")["alerts"])
    assert "failed" == cluster.get("/v1/searches/failures")["query"]


def assert_logql_finds(facade, query, lines):
    """A count and a log query both succeed at the first attempt."""
    status, counted = facade.request("GET", "/loki/api/v1/query", query=f"sum(count_over_time({query} [1h]))")
    assert 200 == status, counted
    assert str(lines) == counted["data"]["result"][0]["value"][1]
    status, found = facade.request("GET", "/loki/api/v1/query_range", query=query, limit=1_000)
    assert 200 == status, found
    assert lines == sum(len(stream["values"]) for stream in found["data"]["result"])


def change_release(cluster, name, checkout):
    """Restart a process with this release if it runs the checkout, and else with the checkout."""
    if not cluster.checkouts.pop(name, None):
        cluster.checkouts[name] = checkout
    cluster.restart(name)


def test_the_views_are_the_same_for_each_pair_of_a_facade_and_a_node(tmp_path):
    """Errors, Patterns, Changes and a marked error's page agree, also after a rollback, and cause no warning."""
    checkout, start_s = checkout_of(PREVIOUS, tmp_path), time.time() // DAY_S * DAY_S - DAY_S
    hour = between(start_s, start_s + HOUR_S)

    def views(facade):
        warnings = facade.warnings()
        errors = answer(facade, "/v1/patterns", hour | {"by": "kind", "q": "@level>=error"})["patterns"]
        patterns = answer(facade, "/v1/patterns", hour | {"by": "kind"})["patterns"]
        changes = answer(facade, "/v1/changes", hour | {"ranked": "true"})["changes"]
        page = facade.get("/v1/error", kind=errors[0]["pattern"], service="shop")
        assert "ignored" == page["state"]
        assert warnings == facade.warnings()
        assert UPGRADE_ADVICE not in warnings
        return errors, patterns, changes, page["messages"]

    with (
        history_cluster(tmp_path, nodes=1, checkout=checkout, segment_records=1_000) as old,
        another_facade(old, tmp_path) as address,
    ):
        shipper, new = Shipper(old), through(old, address)
        ship_incident(shipper, start_s)
        for row in answer(old, "/v1/patterns", hour | {"by": "kind", "q": "@level>=error"})["patterns"]:
            mark = {"kind": row["pattern"], "service": "shop", "state": "ignored"}
            assert 200 == old.request("POST", "/v1/marks?topic=default", mark)[0]
        errors, patterns, changes, _ = expected = views(old)
        assert 2 == len(errors)
        assert all(row["example"] for row in (*errors, *patterns))
        assert {"api", "web"} == {row["service"] for row in changes if row["finding"] == "slower"}
        assert expected == views(new)

        for _step in ("upgrade", "rollback"):
            change_release(old, "logging-1", checkout)
            compact_all(old)
            assert expected == views(old) == views(new)


def ship_incident(shipper, start_s):
    """Store three hours. Half an hour after `start_s`, two services become slow, and a third one has two errors."""
    for seconds, took_ms in ((range(-2 * HOUR_S, 1_800, 12), 20), (range(1_800, HOUR_S, 12), 900)):
        times = [start_s + second for second in seconds]
        shipper.ship(shipper.records(times, service="api", log="paid", took_ms=took_ms))
        shipper.ship(shipper.records(times, service="web", log=f"sent in {took_ms} ms"))
    for text in ("ERROR KeyError: 'total'", "PHP Fatal error:  Memory exhausted in /srv/Db.php on line 9"):
        shipper.ship(shipper.records([start_s + 1_800], service="shop", log=text, level="error"))


def test_an_outdated_process_is_named_and_never_serves_beside_new_ones(tmp_path):
    """An operator skips a release, and later forgets a node. After a full stop, nothing is missing."""
    checkout = checkout_of(OUTDATED, tmp_path)
    with history_cluster(tmp_path, nodes=2, checkout=checkout, assemble_s=1) as cluster:
        shipper, (first, second) = Shipper(cluster), cluster.logging_nodes()
        specs = {spec.name: spec for spec in cluster.specs}

        def has_advised(name):
            return UPGRADE_ADVICE in (cluster.folder / f"logs/{name}.log").read_text()

        def says(facade, text):
            return any(text in line and UPGRADE_ADVICE in line for line in facade.warnings().split("\n"))

        shipper.erase(shipper.ship_now(300, keyed=True)[7])
        cluster.kill([1])
        start_unready(cluster, specs["logging-1"])
        with another_facade(cluster, tmp_path, THREEFOLD_FACADE__DEADLINE_S="1") as address:
            new = through(cluster, address)
            wait_until(lambda: says(new, cluster.settings.registry.addresses[0]))
            status, problem = new.request("POST", "/v1/messages", {"msg": "refused"})
            assert 503 == status, problem
            assert UPGRADE_ADVICE in problem["detail"], problem

            del cluster.checkouts["registry-1"]
            cluster.end([specs["registry-1"]])
            start_unready(cluster, specs["registry-1"])
            wait_until(lambda: says(new, second) and has_advised("logging-1"))
            wait_until(lambda: UPGRADE_ADVICE in cluster.get("/v1/cluster")["reason"])  # even the old status says it
            shipper.ship_now(10)  # only the old node has these
            assert cluster.is_ready(1) is False
            assert new.get("/v1/cluster")["safe"] is False

            cluster.kill([2])
            wait_until(lambda: cluster.is_ready(1))
            start_unready(cluster, specs["logging-2"], checkout)
            wait_until(lambda: has_advised("logging-2"))
            shipper.ship_now(10)  # only the new node has these
            assert not cluster.is_ready(2)
            wait_until(lambda: says(new, second))
            assert not says(new, first)

        cluster.end()
        cluster.checkouts.clear()
        cluster.launch()
        shipper.assert_all_reads()
        assert UPGRADE_ADVICE not in cluster.warnings()


def through(cluster, address):
    """A view of a cluster whose HTTP requests go to the facade at another address."""
    view = copy.copy(cluster)
    view.settings = replace(cluster.settings, facade=replace(cluster.settings.facade, address=address))
    return view


def answer(facade, path, query):
    """The result of a scan, without what depends on the node that answers. One that ran out of time is repeated."""

    def complete():
        document = facade.get(path, **query)
        if "limit" not in query:
            return not document.get("next") and document
        messages = [(message["id"], message["msg"], message["fields"]) for message in document["messages"]]
        return len(messages) == query["limit"] and messages

    return wait_until(complete)


def reported(receiver, rule):
    """The number of matches in the notifications of a rule, without repeated ones."""
    return sum({sent["id"]: sent["count"] for sent in receiver.notifications if sent["rule"] == rule}.values())
