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


def test_a_value_is_loaded_and_counted_once():
    cache = Cache(100)
    assert "first" == cache.get("key", lambda: ("first", 10))
    cache.put("key", "second", 20)
    assert "first" == cache.get("key", lambda: ("third", 30))
    assert 10 == cache.size_bytes


def test_discarded_values_give_their_room_back():
    cache = Cache(30)
    for key in range(3):
        cache.put(key, "value", 10)
    cache.discard(0)
    cache.discard("unknown")
    cache.discard_if(lambda key: key == 2)
    assert [None, "value", None] == [cache.peek(key) for key in range(3)]
    assert 10 == cache.size_bytes


def test_the_cache_that_is_fullest_for_its_own_limit_makes_room():
    budget = CacheBudget(100)
    small, large = Cache(40, budget), Cache(400, budget)
    small.put("key", "value", 30)
    large.put("key", "value", 80)
    assert 0 == small.size_bytes
    assert 80 == large.size_bytes
