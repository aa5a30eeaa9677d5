"""Defines what a node remembers about the topic settings of other hosts, and how that is stored in its journal.

This lets the retention limits of a host count while it is down. An operator can *confirm* other limits in its name.
"""

from collections.abc import Iterable, Mapping
from typing import TypeVar

import msgspec
from msgspec import Struct, structs

from common.cluster.settings_comparison import UNDECLARED, settings_in_force
from common.protocol.admin import ConfirmedLimit
from common.topics import TopicSettings

T = TypeVar("T")
Declared = Mapping[str, TopicSettings]  # by the name in records


class KnownHost(Struct, frozen=True):
    """The settings that count for one host.

    Attributes:
        topics: its last answer, with the limits that an operator has confirmed in its name since then.
        run: identifies the process that gave that answer; 0 if it is unknown.
        version: grows with each confirmation, and when one ends. It orders what nodes know about the same run.
        is_confirmed: an operator has confirmed limits for the host, and it has not answered since.
    """

    topics: Declared
    run: int = 0
    version: int = 0
    is_confirmed: bool = False

    def after_answer(self, answer: "KnownHost") -> "KnownHost":
        """Return what is known once the host itself has answered. Its answer replaces any confirmed limits."""
        # The host has restarted, and versions count anew for each of its processes (runs).
        if answer.run != self.run:
            return answer

        # If this ends a confirmation, raise the version, so that the answer wins on nodes that still have that.
        version = self.version + 1 if self.is_confirmed else self.version
        return KnownHost(answer.topics, answer.run, version)

    def after_confirmation(self, limits: Iterable[ConfirmedLimit]) -> "KnownHost":
        """Return a copy with the limits that an operator has confirmed. All other settings stay."""
        topics = dict(self.topics)
        for topic, key, value in limits:
            topics[topic] = structs.replace(topics.get(topic, UNDECLARED), **{key: value})
        return KnownHost(topics, self.run, self.version + 1, is_confirmed=True)

    def merged(self, other: "KnownHost") -> "KnownHost":
        """Combine what two nodes know about a host: take the newer one, or the more generous limits if that is unclear.

        So a node that was down during a confirmation may bring the old limit back. The status then asks the operator to
        confirm again.
        """
        # A run is one process of that host. Versions count within a run, so only then is the higher one the newer.
        if self.run == other.run and self.version != other.version:
            return self if self.version > other.version else other

        # Otherwise take the more generous settings for each topic that either one has.
        topics = {}
        for topic in {**self.topics, **other.topics}:
            ours = self.topics.get(topic, UNDECLARED)
            theirs = other.topics.get(topic, UNDECLARED)
            topics[topic] = settings_in_force(topic, [ours, theirs])
        is_confirmed = self.is_confirmed and other.is_confirmed
        return KnownHost(topics, max(self.run, other.run), max(self.version, other.version), is_confirmed)


def to_stored(hosts: Mapping[str, KnownHost]) -> str:
    """Encode what is known about hosts as JSON for the journal, or as "" if there are none.

    Each host has two keys. "ADDRESS" maps to its topic settings. "ADDRESS RUN VERSION CONFIRMED" maps to {}, and
    carries the other attributes in its name.
    """
    stored: dict[str, Declared] = {}
    for address, host in hosts.items():
        stored[address] = host.topics
        stored[f"{address} {host.run} {host.version} {int(host.is_confirmed)}"] = {}
    return msgspec.json.encode(stored, order="sorted").decode() if stored else ""


def from_stored(text: str) -> dict[str, KnownHost]:
    """Decode the text that `to_stored` has made into hosts by address.

    Each host has two keys: "a:5002" maps to its topic settings, and "a:5002 RUN VERSION CONFIRMED" carries the other
    attributes in its name. Without the second key, those attributes keep their defaults.
    """
    stored = decoded(text, dict[str, Declared])
    hosts = {key: KnownHost(topics) for key, topics in stored.items() if " " not in key}
    for key in stored:
        match key.split():
            case [address, run, version, confirmed] if address in hosts:
                hosts[address] = KnownHost(stored[address], int(run), int(version), confirmed == "1")
    return hosts


def decoded(text: str, dict_type: type[dict[str, T]]) -> dict[str, T]:
    """Decode a JSON object, or return {} if the text is empty or invalid, as when a later release wrote it."""
    try:
        return msgspec.json.decode(text, type=dict_type)
    except msgspec.DecodeError:
        return {}
