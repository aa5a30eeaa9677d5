"""Remembers between requests what was derived from a stream's labels, because shippers repeat them every second."""

from collections.abc import Callable, Hashable, Mapping
from typing import Any, Generic, TypeVar

CACHE_CHARACTERS = 1_000_000  # limit for one cache: about 2,000 streams with the usual labels of Kubernetes
ENTRY_CHARACTERS = 4_096  # A larger entry is not kept, so that a few cannot displace all others.
OVERHEAD_CHARACTERS = 200  # Each entry counts as so much larger, which limits the number of tiny ones.

K = TypeVar("K", bound=Hashable)
V = TypeVar("V")


class BoundedCache(Generic[K, V]):
    """Values that can be made again at any time, and that nobody modifies. A full cache starts anew.

    Attributes:
        get: returns the value of a key, or None.
    """

    def __init__(self) -> None:
        self._values: dict[K, V] = {}
        self._characters = 0
        self.get: Callable[[K], V | None] = self._values.get

    def put(self, key: K, value: V, characters: int) -> None:
        """Keep a value that was derived from a text of this length."""
        if characters > ENTRY_CHARACTERS:
            return
        if self._characters > CACHE_CHARACTERS:
            self._values.clear()
            self._characters = 0
        self._values[key] = value
        self._characters += characters + OVERHEAD_CHARACTERS


class LabelCache(Generic[V]):
    """The results of a function of some labels."""

    def __init__(self, derive: Callable[[Mapping[str, Any]], V]) -> None:
        self._derive = derive
        self._cache = BoundedCache[tuple[Any, ...], V]()

    def get(self, labels: Mapping[str, Any]) -> V:
        key = (*labels, *labels.values())
        try:
            value = self._cache.get(key)
        except TypeError:  # a label is an object or an array
            return self._derive(labels)
        if value is None:
            value = self._derive(labels)
            if all(type(text) is str for text in key):  # as keys, 1, 1.0 and true would be equal
                self._cache.put(key, value, len(repr(key)))
        return value
