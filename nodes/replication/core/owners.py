"""Which replica owns an idempotency key: rendezvous hashing among the listed ones.

The Python client numbers its keys in series, each with a random name. A series has one owner, so that its batches are
not split.
"""

from collections import defaultdict
from collections.abc import Sequence
from hashlib import sha256

SERIES_CHARACTERS = 32  # the name of a series, which a counter of 8 digits follows
SERIES_KEY_CHARACTERS = 40
COUNTER_START = "00"  # tells the counter from the end of most hashes of this length


def places_by_owner(keys: Sequence[str], addresses: Sequence[str]) -> dict[str, list[int]]:
    """The indexes of some keys, by the address of the replica that owns them."""
    names = list(map(series_of, keys))
    distinct = list(dict.fromkeys(names))
    weights = [[sha256(f"{address} {name}".encode()).digest() for name in distinct] for address in addresses]
    owners = [addresses[of_name.index(max(of_name))] for of_name in zip(*weights, strict=True)]
    owner_of, places = dict(zip(distinct, owners, strict=True)), defaultdict(list)
    for place, name in enumerate(names):
        places[owner_of[name]].append(place)
    return places


def series_of(key: str) -> str:
    """The name of a key's series; the key itself if it has another form."""
    start = key.find(" ") + 1  # after the `key_prefix` of a topic
    is_numbered = len(key) - start == SERIES_KEY_CHARACTERS and key.startswith(COUNTER_START, start + SERIES_CHARACTERS)
    return key[: start + SERIES_CHARACTERS] if is_numbered else key
