"""Tests of nodes.replication.core.idempotency_key_owners."""

from hashlib import sha256
from itertools import islice

from nodes.replication.core.idempotency_key_owners import group_by_owner
from scripts.client.idempotency_keys import new_keys

ADDRESSES = ("a:1", "b:1", "c:1")


def owners(keys):
    """The owner of each key."""
    places = group_by_owner(keys, ADDRESSES)
    return [address for _, address in sorted((place, address) for address in places for place in places[address])]


def test_a_key_outside_a_series_has_the_same_owner_in_every_release():
    keys = [f"key-{number % 50}" for number in range(99)] + ["f" * 40]

    assert [max(ADDRESSES, key=lambda node: sha256(f"{node} {key}".encode()).digest()) for key in keys] == owners(keys)


def test_each_series_of_the_client_has_one_owner():
    """It does not depend on the other keys of a batch, and the series are spread over all replicas."""
    series = [list(islice(new_keys(), 20)) for _ in range(100)]
    expected = [owners(keys[:1])[0] for keys in series for _ in keys]

    assert expected == owners([key for keys in series for key in keys])
    assert set(ADDRESSES) == set(expected)


def test_a_series_has_one_owner_in_a_topic_too():
    """The prefix of the topic does not split the batches of the Python client."""
    assert 1 == len(set(owners([f"audit {key}" for key in islice(new_keys(), 100)])))
