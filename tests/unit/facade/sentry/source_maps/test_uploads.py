"""Uploads of source maps: who may make them, what is refused, and what is kept. The facades have nodes in memory."""

import base64
import json
import random
import zipfile

import pytest
from msgspec.structs import replace

from common import config, ids
from common.errors import UnavailableError
from common.security.tokens import Scope, Token, Tokens, digest_of
from facade.auth.access import Access
from facade.sentry.source_maps import bundles, catalogue, cleanup, pieces
from facade.sentry.source_maps.store import MapStore
from scripts.command_line.admin import tokens
from tests.support.dsn import add_dsn
from tests.support.facade import NODES
from tests.support.source_maps import (
    API,
    FORM,
    bundle,
    bundle_of,
    form,
    large_map,
    new_debug_id,
    poster,
    sha1,
    source_map,
    upload,
)

TOPICS = {"web": config.TopicSettings(retention_gb=1), "audit": config.TopicSettings()}
ID = "6f1c2a9e-3b7d-4c58-9e21-0a4b8d7f5c36"
MAP = source_map()
OK = (200, {"state": "ok", "missingChunks": [], "detail": None})
LIMIT_BYTES = 350_000  # fits three maps of `large_map`, each of which has three pieces


@pytest.fixture
def store(system, monkeypatch):
    """The store of each facade that the test makes."""
    made = MapStore(system.client, LIMIT_BYTES)
    monkeypatch.setattr(MapStore, "create", lambda *_: made)
    return made


@pytest.fixture
def http(system, store):  # noqa: ARG001 (the facade gets that store)
    made = system.http(topics=TOPICS)
    add_dsn(made, "shop", topic="web")
    return made


@pytest.fixture
def other_host(system):
    return MapStore(system.new_client(), LIMIT_BYTES)


@pytest.fixture
def secured(system, http, tmp_path):
    """A facade with a token for each scope, and one for each topic. The service `books` has the topic `audit`."""
    add_dsn(http, "books", topic="audit")
    scoped = [Token(scope.value, (scope,), digest_of(scope.value)) for scope in Scope]
    limited = [Token(topic, (Scope.READ, Scope.WRITE), digest_of(topic), (topic,)) for topic in TOPICS]
    tokens.write(tmp_path / "tokens.toml", scoped + limited)
    return system.http(access=Access(Tokens(tmp_path / "tokens.toml")), topics=TOPICS)


def bearer(token):
    return {"Authorization": f"Bearer {token}"}


def stored_pieces(system):
    return system.client.internal(pieces.TOPIC).page("").entries


def clean_up(system, store):
    """Run enough rounds to hide and erase whatever is due."""
    store.cleanup.schedule()
    for _ in range(3):
        store.cleanup.run_if_due()
        system.advance(cleanup.GRACE_S)


def pass_an_hour(monkeypatch):
    monkeypatch.setattr(cleanup, "UNFINISHED_MS", -1_000)


def test_another_host_finds_a_map_as_soon_as_it_is_acknowledged(http, other_host):
    assert other_host.version_of("shop", ID, 1) is None

    assert OK == upload(poster(http), bundle({ID: large_map(1)}, b"script"), chunk_bytes=30_000)

    assert other_host.version_of("shop", ID, 1)
    assert (large_map(1), b"script") == other_host.load("shop", ID, 1)
    assert other_host.load("books", ID, 1) is None


def test_each_request_of_an_upload_may_reach_a_new_facade(system, other_host):
    add_dsn(system.http(), "shop")

    def post(*request):
        return poster(system.http())(*request)

    assert OK == upload(post, bundle({ID: MAP}), chunk_bytes=200)
    assert MAP == other_host.load("shop", ID, 1).map_json


def test_invented_ids_share_one_read(system, other_host):
    assert {None} == {other_host.version_of("shop", new_debug_id(), 1) for _ in range(1_000)}
    assert 1 == len(system.attempts())


def test_a_lookup_fails_clearly_without_nodes(system, other_host):
    for node in NODES:
        system.transport.kill(node)

    with pytest.raises(UnavailableError):
        other_host.version_of("shop", ID, 1)


def test_a_new_map_replaces_the_old_one_at_every_host(http, other_host):
    upload(poster(http), bundle({ID: MAP}))
    first_version = other_host.version_of("shop", ID, 1)

    upload(poster(http), bundle({ID: source_map("mended")}))

    assert first_version != other_host.version_of("shop", ID, 1)
    assert source_map("mended") == other_host.load("shop", ID, 1).map_json


def test_the_least_recently_uploaded_map_goes_first_and_a_renewal_stores_nothing(system, http, store, monkeypatch):
    vendor, second, third, fourth = debug_ids = [new_debug_id() for _ in range(4)]
    log_line = system.store_message("a log line")
    for debug_id in (vendor, second, third):
        upload(poster(http), bundle({debug_id: large_map(debug_id)}))
    version = store.version_of("shop", vendor, 1)

    assert OK == upload(poster(http), bundle({vendor: large_map(vendor), fourth: large_map(fourth)}))

    assert version == store.version_of("shop", vendor, 1)
    assert [vendor, third, fourth] == [debug_id for debug_id in debug_ids if store.load("shop", debug_id, 1)]
    pass_an_hour(monkeypatch)
    clean_up(system, store)
    assert 9 == len(stored_pieces(system))
    assert [log_line.msg] == [message.msg for message in system.client.page("").entries]


def test_a_renewal_overrules_a_concurrent_removal_for_the_size_limit(system, http, store, other_host):
    upload(poster(http), bundle({ID: MAP}))
    other_host.catalogue.refresh()
    outdated = other_host.catalogue.maps["shop", ID]

    upload(poster(http), bundle({ID: MAP}))
    other_host.cleanup.hide([outdated])
    clean_up(system, other_host)

    assert MAP == store.load("shop", ID, 1).map_json


def test_an_upload_fails_if_the_size_limit_removes_its_own_map(http, store):
    for seed in range(3):
        upload(poster(http), bundle({new_debug_id(): large_map(seed)}))
    from_a_fast_clock = ids.id_at((ids.now_ms() + 600_000) * 1_000_000, 0)
    store.catalogue.write([replace(entry, version=from_a_fast_clock) for entry in store.catalogue.maps.values()])

    status, answer = upload(poster(http), bundle({ID: large_map(3)}))

    assert store.version_of("shop", ID, 1) is None
    assert 200 != status
    assert "removed during its upload" in answer["detail"]


def test_a_map_that_has_lost_a_piece_is_not_loaded_until_it_is_uploaded_again(system, http, store):
    upload(poster(http), bundle({ID: large_map(1)}))
    lost = [piece.id for piece in stored_pieces(system)[1::3]]  # one of the chunk, and one of the map
    system.client.internal(pieces.TOPIC).erase_all(tuple(lost), None)
    assert store.load("shop", ID, 1) is None

    assert OK == upload(poster(http), bundle({ID: large_map(1)}))
    assert large_map(1) == store.load("shop", ID, 1).map_json


def test_another_host_removes_what_a_broken_upload_has_left(system, http, other_host, monkeypatch):
    def fail(*_):
        raise UnavailableError("logging", "the facade has died")

    monkeypatch.setattr("facade.sentry.source_maps.assembly.BundleAssembly._complete", fail)
    assert 503 == upload(poster(http), bundle({ID: large_map(1)}))[0]
    assert other_host.version_of("shop", ID, 1) is None
    clean_up(system, other_host)
    assert 6 == len(stored_pieces(system))

    pass_an_hour(monkeypatch)
    clean_up(system, other_host)

    assert () == stored_pieces(system)


def test_chunks_that_are_never_assembled_have_a_limit(system, http, store):
    for seed in range(8):
        assert 200 == poster(http)(f"{API}/chunk-upload/", form(random.Random(seed).randbytes(90_000)), FORM)[0]
    clean_up(system, store)

    assert 3 * 2 == len(stored_pieces(system))


@pytest.fixture
def tight(monkeypatch):
    """Room for the maps, and one upload beyond them."""
    monkeypatch.setattr(cleanup, "LEAST_EXTRA_BYTES", 250_000)


@pytest.mark.slow
@pytest.mark.usefixtures("tight")
def test_uploads_wait_for_the_cleanup_which_spares_an_unfinished_upload(system, http):
    unfinished = bundle({ID: MAP})
    assert 200 == poster(http)(f"{API}/chunk-upload/", form(unfinished), FORM)[0]

    for seed in range(10):
        assert OK == upload(poster(http), bundle({new_debug_id(): large_map(seed)}))
        assert 3 / 4 * sum(len(piece.msg) for piece in stored_pieces(system)) < 2 * LIMIT_BYTES

    request = {"checksum": sha1(unfinished), "chunks": [sha1(unfinished)], "projects": ["shop"]}
    assert OK == poster(http)(f"{API}/artifactbundle/assemble/", json.dumps(request).encode(), {})


@pytest.mark.usefixtures("tight")
def test_chunks_get_503_while_nothing_can_be_erased(http, monkeypatch):
    def fail(*_):
        raise UnavailableError("logging", "no erasure is confirmed")

    with monkeypatch.context() as patch:
        patch.setattr(pieces, "erase", fail)
        answers = [upload(poster(http), bundle({new_debug_id(): large_map(seed)})) for seed in range(4)]

    assert 503 == answers[-1][0]
    assert "still being removed" in answers[-1][1]["detail"]
    assert OK == upload(poster(http), bundle({ID: large_map(4)}))


def test_one_upload_may_name_several_projects_and_a_dsns_number(http, store):
    number = add_dsn(http, "books").project

    assert OK == upload(poster(http), bundle({ID: MAP}), "shop", number)

    assert [MAP, MAP] == [store.load(service, ID, 1).map_json for service in ("shop", "books")]


def map_file(content, name="a.js.map", debug_id=ID):
    return name, "source_map", debug_id, content


INLINE = b"f()\n//# sourceMappingURL=data:application/json;charset=utf-8;base64," + base64.b64encode(MAP)
INDEX_MAP = b'{"version": 3, "sections": []}'
HALF_AN_EMOJI = source_map("\ud83d")


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        pytest.param([map_file(MAP)], (MAP, b""), id="no script"),
        pytest.param([map_file(MAP, debug_id=ID.upper().replace("-", ""))], (MAP, b""), id="another spelling"),
        pytest.param([map_file(b"\xef\xbb\xbf)]}'\n" + MAP)], (MAP, b""), id="a prefix"),
        pytest.param([map_file(INDEX_MAP)], (INDEX_MAP, b""), id="an index map"),
        pytest.param([map_file(HALF_AN_EMOJI)], (source_map("\ufffd"), b""), id="a lone surrogate"),
        pytest.param([("a.js", "minified_source", ID, INLINE)], (MAP, INLINE), id="an inline map"),
        pytest.param([map_file(MAP), map_file(b"?", "a.css.map", None)], (MAP, b""), id="beside a file without an id"),
    ],
)
def test_unusual_bundles_are_accepted(http, store, files, expected):
    assert OK == upload(poster(http), bundle_of(files, method=zipfile.ZIP_STORED))
    assert expected == store.load("shop", ID, 1)


GOOD = bundle_of([map_file(MAP)], method=zipfile.ZIP_STORED)
REFUSED = {
    "no debug ids": (bundle_of([map_file(MAP, debug_id=None)]), "sourcemaps inject"),
    "no maps": (bundle_of([("a.js", "minified_source", ID, b"f()")]), "hidden-source-map"),
    "an invalid debug id": (bundle_of([map_file(MAP, debug_id="../a")]), "not a debug id"),
    "no ZIP file": (b"hello", "not a bundle"),
    "torn at its end": (GOOD[:-30], "not a bundle"),
    "torn in its middle": (GOOD[:60] + GOOD[90:], "damaged"),
    "a changed byte": (GOOD.replace(b"stock", b"stick"), "CRC"),
    "a path with dots": (bundle_of([map_file(MAP, "../../a.js.map")]), "leads out of the bundle"),
    "an invalid manifest": (bundle_of([], manifest='{"files": 3}'), "manifest.json is not valid"),
    "a missing file": (GOOD.replace(b'"files/_/_/a', b'"files/_/_/b'), "manifest.json"),
    "bzip2": (bundle_of([map_file(MAP)], method=zipfile.ZIP_BZIP2), "use deflate"),
    "highly compressed": (bundle_of([map_file(bytes(3 * 2**20))]), "unpacks to 3 MiB"),
    "no JSON": (bundle_of([map_file(b"<html>")]), "'a.js.map' is not a valid source map"),
    "half a map": (bundle_of([map_file(MAP[:-9])]), "not a valid source map"),
    "deep JSON": (bundle_of([map_file(b'{"a":' + b"[" * 500_000)]), "not a valid source map"),
    "version 2": (bundle_of([map_file(MAP.replace(b": 3", b": 2"))]), "version"),
    "no sources": (bundle_of([map_file(b'{"version": 3, "mappings": ""}')]), "sources"),
    "invalid mappings": (bundle_of([map_file(MAP.replace(b"AAAA", b"A!"))]), "mappings"),
    "one invalid map of two": (bundle_of([map_file(MAP), map_file(b"", "b.map", ID[:-1] + "0")]), "'b.map'"),
}


@pytest.mark.parametrize("case", REFUSED)
def test_an_invalid_bundle_is_refused_with_its_reason(http, store, monkeypatch, case):
    monkeypatch.setattr(bundles, "MAX_FILE_BYTES", 2**20)
    data, reason = REFUSED[case]

    status, answer = upload(poster(http), data)

    assert status in (400, 413)
    assert reason in answer["detail"]
    assert store.version_of("shop", ID, 1) is None


@pytest.mark.slow
def test_no_damage_to_a_bundle_is_an_internal_error(http):
    rng = random.Random(1)
    for data in (GOOD, bundle({ID: MAP})) * 60:
        damaged = bytearray(data)
        for _ in range(3):
            damaged[rng.randrange(len(data))] = rng.choice([0, 1, 0x80, 0xFF])
        assert upload(poster(http), bytes(damaged))[0] in (200, 400, 413)


def test_maps_that_exceed_the_limit_together_push_nothing_out(http, store):
    upload(poster(http), bundle({ID: MAP}))
    for service in "abc":
        add_dsn(http, service)

    _, answer = upload(poster(http), bundle({new_debug_id(): large_map(1)}), "shop", *"abc")

    assert "source_maps_gb" in answer["detail"]
    assert [("shop", ID)] == list(store.catalogue.maps)


def test_chunks_must_add_up_to_their_bundle(http):
    poster(http)(f"{API}/chunk-upload/", form(GOOD, part="file"), FORM)
    request = {"checksum": sha1(b"other"), "chunks": [sha1(GOOD)], "projects": ["shop"]}

    _, answer = poster(http)(f"{API}/artifactbundle/assemble/", json.dumps(request), {})

    assert "do not add up" in answer["detail"]


@pytest.mark.parametrize(
    ("body", "headers", "status"),
    [
        pytest.param(form(GOOD)[:-40], FORM, 400, id="torn"),
        pytest.param(form(GOOD, name=sha1(b"other")), FORM, 400, id="another hash"),
        pytest.param(form(GOOD, part="file").replace(b'"file"', b'"file_gzip"'), FORM, 400, id="not gzip"),
        pytest.param(form(GOOD, part="logo"), FORM, 400, id="another part"),
        pytest.param(form(bytes(9 * 2**20)), FORM, 413, id="highly compressed"),
        pytest.param(form(GOOD), {"Content-Type": "multipart/form-data"}, 400, id="no boundary"),
        pytest.param(GOOD, {}, 415, id="no form"),
    ],
)
def test_an_invalid_chunk_is_refused(system, http, body, headers, status):
    assert status == poster(http)(f"{API}/chunk-upload/", body, headers)[0]
    assert () == stored_pieces(system)


@pytest.mark.parametrize(("token", "status"), [("write", 200), ("web", 200), ("audit", 400), ("read", 403), ("", 401)])
def test_an_upload_needs_a_token_that_may_write_to_the_services_topic(secured, store, token, status):
    assert status == upload(poster(secured, bearer(token) if token else {}), GOOD)[0]
    assert (status == 200) == bool(store.version_of("shop", ID, 1))


def test_a_token_for_another_topic_learns_nothing_of_a_service(secured):
    post = poster(secured, bearer("audit"))
    request = {"checksum": sha1(GOOD), "chunks": [sha1(GOOD)]}

    existing, missing = (
        post(f"{API}/artifactbundle/assemble/", json.dumps(request | {"projects": [name]}), {})
        for name in ("shop", "none")
    )
    assert str(existing).replace("'shop'", "'none'") == str(missing)


def test_a_dsn_key_cannot_upload(http, secured):
    dsn = add_dsn(http, "shop", name="second", topic="web")

    for headers in (dsn.headers, bearer(dsn.key), {"Authorization": f"DSN http://{dsn.key}@host/{dsn.project}"}):
        assert 401 == upload(poster(secured, headers), GOOD)[0]
        assert 401 == poster(secured, headers)(f"{API}/chunk-upload/", form(GOOD), FORM)[0]


def test_a_token_cannot_assemble_the_chunks_of_another(secured):
    upload(poster(secured, bearer("web")), GOOD)
    request = {"checksum": sha1(GOOD), "chunks": [sha1(GOOD)], "projects": ["books"]}

    _, answer = poster(secured, bearer("audit"))(f"{API}/artifactbundle/assemble/", json.dumps(request), {})

    assert "not_found" == answer["state"]


@pytest.mark.parametrize(("token", "known"), [("write", "known: books, shop"), ("web", "known: shop")])
def test_an_unknown_project_gets_the_names_that_its_token_may_use(secured, token, known):
    _, answer = upload(poster(secured, bearer(token)), GOOD, "Shop")

    assert answer["detail"].endswith(known)


def test_a_page_of_another_site_cannot_upload_without_tokens(http):
    assert 403 == upload(poster(http, {"Origin": "https://evil.example"}), GOOD)[0]


def test_the_url_for_chunks_is_the_one_that_a_proxy_reports(http):
    headers = {"X-Forwarded-Proto": "https", "X-Forwarded-Host": "logs.example", "X-Forwarded-Prefix": "/errors/"}

    limits = http.simulate_get(f"{API}/chunk-upload/", headers=headers).json

    assert f"https://logs.example/errors{API}/chunk-upload/" == limits["url"]


def listed(http, path="/v1/source-maps", member="source_maps", reader=None, **params):
    response = http.simulate_get(path, params=params, headers=reader and bearer(reader))
    return [(row["service"], row["id"]) for row in response.json[member]]


def test_the_lists_show_the_latest_maps_of_the_permitted_topics(http, secured):
    upload(poster(http), GOOD, "shop")
    upload(poster(http), GOOD, "books")

    for where in ((), ("/v1/sources", "uploads")):
        assert [("books", ID), ("shop", ID)] == listed(secured, *where, reader="read")
        assert [("shop", ID)] == listed(secured, *where, reader="web")
        assert [("books", ID)] == listed(secured, *where, reader="read", topic="audit")
    assert [("shop", ID)] == listed(http, service="shop")
    assert [("books", ID)] == listed(http, "/v1/sources", "uploads", top=1)


@pytest.mark.parametrize(("sent", "release"), [("1.4.0", "1.4.0"), ("undefined", None)])
def test_the_list_has_the_release_of_an_upload_if_the_build_had_one(http, sent, release):
    upload(poster(http), GOOD)
    request = {"checksum": sha1(GOOD), "chunks": [sha1(GOOD)], "projects": ["shop"], "version": sent}

    assert "ok" == http.simulate_post(f"{API}/artifactbundle/assemble/", json=request).json["state"]

    assert [release] == [row["release"] for row in http.simulate_get("/v1/source-maps").json["source_maps"]]


def test_an_admin_deletes_a_map_at_every_host_and_its_content_goes(system, http, secured, other_host, monkeypatch):
    for map_json in (source_map("replaced"), MAP):
        upload(poster(http), bundle({ID: map_json}), "shop", "books")
    assert other_host.version_of("shop", ID, 1)

    def delete(token, **params):
        return secured.simulate_delete(f"/v1/source-maps/{ID}", params=params, headers=bearer(token)).status_code

    assert 403 == delete("write")
    assert 200 == delete("admin", service="shop")
    assert other_host.version_of("shop", ID, 1) is None
    assert 404 == delete("admin", service="shop")
    assert [("books", ID)] == listed(http)

    assert 200 == delete("admin")
    pass_an_hour(monkeypatch)
    clean_up(system, other_host)
    assert () == stored_pieces(system)


def test_no_route_for_messages_reaches_a_map(system, http):
    upload(poster(http), GOOD)
    piece = stored_pieces(system)[-1]

    assert [] == http.simulate_get("/v1/messages").json["messages"]
    assert 404 == http.simulate_get(f"/v1/messages/{piece.id}").status_code
    assert 404 == http.simulate_delete(f"/v1/messages/{piece.id}").status_code
    http.simulate_post("/v1/erasures/ids", json={"ids": [piece.id]})
    for topic in (pieces.TOPIC, catalogue.TOPIC):
        assert 400 == http.simulate_get("/v1/messages", params={"topic": topic}).status_code
        assert not http.simulate_get("/v1/messages", params={"q": f"@topic={topic}"}).json.get("messages")
    assert piece in stored_pieces(system)
