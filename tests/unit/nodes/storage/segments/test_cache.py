"""The caches of a journal keep to one budget together."""

from nodes.storage.segments.cache import Cache, CacheBudget


def test_a_cache_borrows_unused_room_and_gives_it_back():
    budget = CacheBudget(100)
    first, second = Cache(100, budget), Cache(100, budget)
    for key in range(10):
        first.put(key, "value", 10)
    assert 100 == first.size_bytes

    for key in range(10):
        second.put(key, "value", 10)
    assert 100 == first.size_bytes + second.size_bytes
    assert 40 <= second.size_bytes <= 60
    assert first.peek(9)
    assert not first.peek(0)
