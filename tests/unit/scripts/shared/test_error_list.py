"""The list of errors that commands and MCP show keeps its worst kind, however many newer ones there are."""

from types import SimpleNamespace

import pytest

from scripts.shared.error_list import find_errors


@pytest.mark.parametrize(("sort", "first"), [("priority", "frequent"), ("first", "newest")])
def test_a_list_that_is_cut_keeps_the_worst_and_the_newest(sort, first):
    def kind(title, year, occurrences):
        time = f"{year}-01-01T00:00:00.000Z"
        return {"title": title, "messages": occurrences, "occurrences": occurrences, "first_ever": time, "last": time}

    kinds = [
        kind("newest", 2023, 1),
        kind("frequent", 2021, 9),
        *[kind("other", 2022, 2)] * 80,
        kind("old", 2019, 5_000),
    ]
    client = SimpleNamespace(find_patterns=lambda _: {"patterns": kinds})

    _, listed = find_errors(client, {"from": "2020-01-01T00:00:00Z"}, 10, sort=sort)

    titles = [row["title"] for row in listed]
    assert (len(titles), titles[0], titles[-1]) == (10, first, "old")
    assert "newest" in titles
