"""Tests of counts by several dimensions, by shapes and by a statistic, and of distributions."""

import math
import random
from collections import defaultdict
from decimal import Decimal

import pyarrow as pa
import pytest

from common.query.arrow import strings
from common.query.values.value_shapes import shape_of

SHAPES = {
    "/api/orders/13802": "/api/orders/*",
    "/api/orders/7/items/8?full=1&next=/a/b#top": "/api/orders/*/items/*",
    "/1/2/3/": "/*/*/*/",
    "/?q=1": "/",
    "/u/550E8400-e29b-41d4-a716-446655440000/photo": "/u/*/photo",
    "/c/507f1f77bcf86cd799439011": "/c/*",
    "/c/deadbeef/a3f9c2e": "/c/*/*",
    "/e/01ARZ3NDEKTSV4RRFFQ69G5FAV": "/e/*",
    "/pay/cus_NffrFeUfNV2Hib": "/pay/*",
    "/n/V1StGXR8_Z5jdHi6B-myT": "/n/*",
    "/o/R27GBW/FOM61E/xsbkZFQcY7B/yrhxkd1yg3/ord_uHOgRCkcSDpzT": "/o/*/*/*/*/*",
    "/oauth2callback/getS3Object/OAuth2/getUserByID/ListObjectsV2/EC2/en-US": None,
    "/o/ORD-12345/ORD12345/order_7/u42": "/o/*/*/*/*",
    "/posts/123-a-title": "/posts/*",
    "/day/2026-12-20/10.0.0.1/5.json": "/day/*/*/*.json",
    "/users/ann.lee@example.com/cart;jsessionid=A1": "/users/*/cart",
    "/static/app.3f2a9c1b.js": "/static/app.*.js",
    "https://shop.example/items/9?utm=x": "https://shop.example/items/*",
    "GET /items/9?a=b HTTP/1.1": "GET /items/* HTTP/*",
    "web-12": "web-*",
    "/café/12": "/café/*",
    **dict.fromkeys(["/api/v2/oauth2/s3/ec2/i18n/sha256/v1beta1/v2alpha1/v10/facade/getUserProfileSettings", ""]),
}


def test_a_shape_masks_ids_and_keeps_names():
    """A facade and a node compute the same."""
    expected = [value if shape is None else shape for value, shape in SHAPES.items()]

    assert expected == list(map(shape_of, SHAPES))
    assert [*expected, None] == strings.shapes(pa.array([*SHAPES, None])).to_pylist()


def statistics_of(records):
    """The statistics of the field `n`, from a sorted list."""
    if not (numbers := sorted(record["n"] for record in records if "n" in record)):
        return None
    usual = {"count": len(numbers), "sum": sum(numbers), "mean": sum(numbers) / len(numbers)}
    ranked = {f"p{percent}": numbers[math.ceil(len(numbers) * percent / 100) - 1] for percent in (50, 90, 95, 99)}
    return usual | {"min": numbers[0], "max": numbers[-1]} | ranked


def value_of(record, dimension):
    """The value of a record in a dimension."""
    if dimension == "@shape(path)":
        return shape_of(record["path"]) if "path" in record else None
    return record.get(dimension.removeprefix("@"))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_groups_equal_those_of_a_naive_model(system, store, get, seed):
    """Also when steps span replies. Each group of shapes has a query that finds its messages."""
    rng = random.Random(seed)
    choices = {
        "host": ["a", "A", "", "a\x1f=b", "\x1e1", "é\0"],
        "level": ["error", "info"],
        "path": [*list(SHAPES)[:6], "/API/orders/1", ""],
        "n": range(-50, 500),
    }
    records = [{name: rng.choice(of) for name, of in choices.items() if rng.random() < 0.9} for _ in range(900)]
    store(records, every_ms=5)
    for node in system.nodes.values():
        node.journal.scan_s = 0.0 if seed % 2 else math.inf
    for _ in range(8):
        names = rng.sample(["host", "@level", "@shape(path)", "absent"], rng.randint(1, 4))
        sort, top = rng.choice(["messages", "sum", "mean", "min", "max", "p95"]), rng.choice([1, 3, 1_000])
        step, size = rng.choice([("all", 900), ("1s", 200)])
        query = rng.choice(["", "level=error"])
        answer = get("counts", q=query, group=",".join(names), of="n", sort=sort, top=top, step=step, bins=7)

        assert answer["next"] is None
        assert math.ceil(900 / size) == len(answer["counts"])
        for index, counted in enumerate(answer["counts"]):
            within = [it for it in records[index * size :][:size] if not query or it.get("level") == "error"]
            members = defaultdict(list)
            for record in within:
                members[tuple(value_of(record, name) for name in names)].append(record)
            ranks = {
                values: len(group) if sort == "messages" else (statistics_of(group) or {sort: -math.inf})[sort]
                for values, group in members.items()
            }
            assert sorted(ranks.values(), reverse=True)[:top] == [ranks[(*it["values"],)] for it in counted["groups"]]
            for listed in counted["groups"]:
                group = members.pop(tuple(listed["values"]))
                assert len(group) == listed["messages"]
                assert statistics_of(group) == listed.get("stats")
            rest = [record for group in members.values() for record in group]
            listed = counted.get("rest", {"messages": 0})
            assert len(rest) == listed["messages"]
            assert statistics_of(rest) == listed.get("stats")
            assert bool(rest) == counted.get("more_values", False)
            assert counted.get("approximate", False) is False
            numbers = [record["n"] for record in within if "n" in record]
            assert len(numbers) == sum(it["messages"] for it in counted["distribution"])
            for it in counted["distribution"]:
                assert it["messages"] == sum(it["from"] <= number < it["to"] for number in numbers)
    for shape, messages in get("counts", by="@shape(path)", step="all")["counts"][0]["by"].items():
        found = get("counts", q=f'@shape(path)="{shape}"', step="all")
        assert messages == found["counts"][0]["messages"]
        assert found.get("hint") is None


@pytest.mark.slow
@pytest.mark.parametrize("scan_s", [math.inf, 0.0])
def test_a_rare_slow_group_is_first_among_very_many(system, store, get, scan_s):
    """It is the least frequent of more groups than a node counts by frequency."""
    store({"user": f"u{n // 2}", "ms": n % 7} if n != 9_000 else {"user": "~slow", "ms": 900} for n in range(44_000))
    for node in system.nodes.values():
        node.journal.scan_s = scan_s
    answer = get("counts", by="user", of="ms", sort="p99.9", top=2, step="all")
    (step,) = answer["counts"]

    assert ("~slow", 1) == next(iter(step["by"].items()))
    assert "p99.9" == answer["sort"]
    assert 900 == step["stats_by"]["~slow"]["p99.9"]
    assert 44_000 - sum(step["by"].values()) == step["rest"]["stats"]["count"]
    assert 6 == step["rest"]["stats"]["max"]


def test_extracted_fields_are_dimensions(store, get):
    """They have shapes, too."""
    store({"_msg": f"GET /a/{n} took {n} ms"} for n in range(1, 5))
    query = '* | extract "<verb> <url> took <ms> ms" | @shape(url)="/a/*" ms>1'
    (group,) = get("counts", q=query, group="verb,@shape(url),@shape(msg)", of="ms")["counts"][0]["groups"]

    assert ["GET", "/a/*", "GET /a/* took * ms"] == group["values"]
    assert 9 == group["stats"]["sum"]


def test_the_rest_of_by_includes_the_messages_without_a_value(store, get):
    """With a shape as with a field."""
    store([{"path": "/a/1", "n": 1}, {"path": "/a/1", "n": 2}, {"path": "", "n": 4}, {"n": 8}, {"n": 8}, {"n": 8}])
    for by, value in (("path", "/a/1"), ("@shape(path)", "/a/*")):
        (step,) = get("counts", by=by, of="n", top=1)["counts"]

        assert {value: 2} == step["by"]
        assert step.get("more_values") is None
        assert 4 == step["rest"]["messages"]
        assert 28 == step["rest"]["stats"]["sum"]


@pytest.mark.slow
@pytest.mark.usefixtures("short_scans")
@pytest.mark.parametrize(
    ("numbers", "bins"),
    [
        ([Decimal(n % 10) / 10 for n in range(3_000)], [(n / 10, (n + 1) / 10, 300) for n in range(10)]),
        (
            [1_767_225_600_000 + n for n in range(3_000)],
            [(1_767_225_600_000 + n, 1_767_225_600_500 + n, 500) for n in range(0, 3_000, 500)],
        ),
        ([0.25, 0.25, "x"], [(0.25, 0.26, 2)]),
        ([0], [(0, 1, 1)]),
        ([-1, 1], [(-1, 0, 1), (0, 1, 0), (1, 2, 1)]),
        (["x"], []),
    ],
)
def test_a_distribution_is_exact_and_has_round_edges(store, get, numbers, bins):
    """Also of numbers that are too close for percentiles to tell apart."""
    store({"n": str(number)} for number in numbers)
    (step,) = get("counts", of="n", bins=10, step="all")["counts"]

    assert bins == [tuple(it.values()) for it in step["distribution"]]


def test_a_distribution_takes_the_most_extreme_numbers(store, get):
    """Each is counted once."""
    store({"n": number} for number in ("-1.7e308", "1.7e308", "5e-324", "1e999"))

    assert 3 == sum(it["messages"] for it in get("counts", of="n", bins=2)["counts"][0]["distribution"])


@pytest.mark.parametrize(
    ("given", "named"),
    [
        ({"by": "a", "group": "b"}, "either"),
        ({"group": "a,b,c,d,e"}, "group"),
        ({"group": "@shape()"}, "@shape"),
        ({"by": "a,@shape(b)"}, "group="),
        ({"by": "a", "sort": "p95"}, "sort"),
        ({"of": "n", "sort": "max"}, "sort"),
        ({"by": "a", "of": "n", "sort": "median"}, "sort"),
        ({"bins": "5"}, "bins"),
        ({"of": "n", "bins": "1"}, "bins"),
        ({"q": "@shape(path)>1"}, "shape"),
    ],
)
def test_an_invalid_grouping_is_refused(http, given, named):
    """The error names what to change."""
    response = http.simulate_get("/v1/counts", params=given)

    assert 400 == response.status_code
    assert named in response.text
