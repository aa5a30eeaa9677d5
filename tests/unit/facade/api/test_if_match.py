"""`If-Match` keeps a change of a rule or a saved search that the sender has not seen."""

import pytest

OBJECTS = [
    ("/v1/alerts/errors", {"query": "level>=error", "notify": ["ops"]}, {"cooldown": "17m"}),
    ("/v1/searches/errors", {"query": "level>=error"}, {"pinned": True}),
]


@pytest.fixture
def http(system):
    return system.http(destinations={"ops": "webhook"})


@pytest.mark.parametrize(("path", "body", "change"), OBJECTS)
def test_a_stale_change_is_refused_with_what_has_changed(http, path, body, change):
    def put(members, tag):
        return http.simulate_put(path, json=body | members, headers={"If-Match": tag})

    assert 412 == put({}, "*").status_code
    seen = put({}, '"none"').headers["ETag"]
    assert seen == http.simulate_get(path).headers["ETag"]
    assert "exists already" in put(change, '"none"').text
    # The second request is a retry after a lost response. A proxy may have weakened the tag.
    assert [200, 200] == [put(change, f"W/{seen}").status_code for _ in range(2)]

    for refused in (put({"query": "timeout"}, seen), http.simulate_delete(path, headers={"If-Match": seen})):
        assert 412 == refused.status_code
        assert refused.json["message"].endswith(f"in: {next(iter(change))}")
    assert 412 == put({"query": "timeout"}, "nonsense").status_code
    current = http.simulate_get(path)
    assert "level>=error" == current.json["query"]

    assert 204 == http.simulate_delete(path, headers={"If-Match": current.headers["ETag"]}).status_code
    assert "removed" in put({}, current.headers["ETag"]).text
    assert 201 == http.simulate_put(path, json=body).status_code


def test_a_mute_does_not_count_as_a_change_of_a_rule(http):
    path, body, change = OBJECTS[0]
    seen = http.simulate_put(path, json=body).headers["ETag"]
    assert 200 == http.simulate_post(f"{path}/mute", json={"for": "1h"}).status_code

    assert 200 == http.simulate_put(path, json=body | change, headers={"If-Match": seen}).status_code
