"""Chooses the replica that owns an idempotency key, by rendezvous hashing among the listed replicas.

The Python client generates its keys in *series*: a random name of 32 characters, followed by a counter of 8 digits.
Only the name is hashed, so a whole series has one owner, and its batches need not be split among replicas.
"""

from collections import defaultdict
from collections.abc import Sequence
from hashlib import sha256

SERIES_CHARACTERS = 32  # the name of a series, which a counter of 8 digits follows
SERIES_KEY_CHARACTERS = 40
COUNTER_START = "00"  # tells the counter from the end of most hashes of this length


def group_by_owner(keys: Sequence[str], addresses: Sequence[str]) -> dict[str, list[int]]:
    """Group the indexes of `keys` by the address of their owner, as in {"a:5002": [0, 2], "b:5002": [1]}.

    Each address is hashed together with the key's series (the key without its counter), and the highest hash wins. So
    all replicas choose the same owner without talking, and when one leaves, only its own keys move.
    """
    series_names = list(map(series_of, keys))
    distinct_names = list(dict.fromkeys(series_names))

    # `weights` has a row for each address and a column for each series. The largest entry of a column names the owner.
    weights = [[sha256(f"{address} {name}".encode()).digest() for name in distinct_names] for address in addresses]
    owners = [addresses[name_weights.index(max(name_weights))] for name_weights in zip(*weights, strict=True)]
    owner_of = dict(zip(distinct_names, owners, strict=True))

    indexes = defaultdict(list)
    for index, name in enumerate(series_names):
        indexes[owner_of[name]].append(index)
    return indexes


def series_of(key: str) -> str:
    """Return the part of an idempotency key that decides its owner, so that consecutive keys of a client share one.

    The Python client makes keys of 40 characters: the name of a *series* (32), and a counter such as "00000017". Such a
    key loses its counter. Any other key, such as "order-17", is returned whole.
    """
    # In a named topic, a prefix that ends in a space comes before the key. Without a space, `start` is 0.
    start = key.find(" ") + 1
    is_numbered = len(key) - start == SERIES_KEY_CHARACTERS and key.startswith(COUNTER_START, start + SERIES_CHARACTERS)
    return key[: start + SERIES_CHARACTERS] if is_numbered else key
