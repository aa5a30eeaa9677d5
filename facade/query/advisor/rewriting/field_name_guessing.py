"""Guesses from a field's name which existing field a user meant, and which unit its numbers have.

For example, `staus` is a typo for `status`, `severity` is another tool's name for `level`, and `took_ms` holds
milliseconds.
"""

import re
from collections.abc import Sequence
from typing import NamedTuple

# What other tools call the parts of a message that have a fixed name here.
BUILTINS = {
    "msg": "msg message _msg _raw text line body content",
    "level": "level severity loglevel log.level lvl levelname detected_level severity_text",
    "@service": "service service.name svc app app.name application job container container.name source sourcetype unit"
    " program compose_service",
    "@host": "host host.name server instance node machine",
    "@time": "time timestamp ts",
}
_SYNONYMS = (
    "status status_code http.status http.status_code http.response.status_code res.statusCode response_code code",
    "status response",
    "path url uri endpoint route request_uri request_path url.path http.url http.path http.url_details.path uri_path",
    "method verb http.method request_method http.request.method",
    "client ip client_ip remote_addr remote_ip src_ip source.ip network.client.ip",
    "user_agent agent http_user_agent ua",
    "user username",
    "namespace kube_namespace k8s.namespace.name kubernetes.namespace kubernetes.namespace_name",
    "pod pod_name k8s.pod.name kubernetes.pod.name",
    "bytes size body_bytes_sent bytes_sent response_size",
    "duration latency took elapsed response_time request_time dur rt",
)
# Only these surely name the same thing. A `code` may be no status, a `url` has a host, and a `node` runs many hosts.
_EQUIVALENTS = (
    "msg message _raw",
    BUILTINS["level"],
    "@service service.name svc app app.name application compose_service",
    "@host host.name",
    BUILTINS["@time"],
    "status status_code http.status http.status_code http.response.status_code res.statusCode response_code",
    "path request_path url.path http.path http.url_details.path uri_path",
    "method http.method request_method http.request.method",
    "client client_ip remote_addr remote_ip network.client.ip",
    "user_agent http_user_agent",
    "user username",
    "namespace kube_namespace k8s.namespace.name kubernetes.namespace kubernetes.namespace_name",
    "pod pod_name k8s.pod.name kubernetes.pod.name",
)
SHORTEST_WRONG_LETTER = 6  # In a shorter word, another letter often makes another word, as in port and post.
SHORTEST_TYPO = 4  # Shorter names that differ in one letter, such as pid and uid, are different words.


class NamedUnit(NamedTuple):
    """A unit: its key in `READERS`, its seconds or bytes, and the names that state it, split into words."""

    kind: str
    size: float
    names: str


# The page's charts know the same names. nginx logs seconds, and Elastic's event.duration has nanoseconds.
UNITS = (
    NamedUnit("duration", 1e-9, r" ns$|\bnano(?:s|seconds)$|^event duration$"),
    NamedUnit("duration", 1e-6, r" us$|\b(?:usecs?|micros|microseconds)$"),
    NamedUnit("duration", 1e-3, r"\b(?:ms|msecs?|millis|milliseconds)$"),
    NamedUnit("duration", 1, r" s$|\b(?:secs?|seconds)$|^(?:request|upstream \w+) time$"),
    NamedUnit("size", 1e3, r"\bkb$"),
    NamedUnit("size", 1e6, r"\bmb$"),
    NamedUnit("size", 1e9, r"\bgb$"),
)


def unit_in(name: str) -> NamedUnit | None:
    """Return the unit that a field name states, such as milliseconds for `took_ms`, or None.

    Rates such as `bytes_per_s` have none. Neither do bytes, because a plain number already is a size in bytes.
    """
    words = _words(name)
    if "per" in words:
        return None
    return next((unit for unit in UNITS if re.search(unit.names, " ".join(words))), None)


def builtin_for(name: str) -> str:
    """The key of BUILTINS that a name stands for in other tools; else ""."""
    return _BUILTIN_BY_LETTERS.get(_letters(name), "")


def similar(name: str, known: Sequence[str]) -> str:
    """Guess which field was meant by a name that no message has. Return "" if there is no good guess.

    A built-in name wins. Otherwise the `known` fields are tried for a different spelling, a dotted prefix, a synonym
    and a typo, in that order.
    """
    if builtin := builtin_for(name):
        return builtin
    candidates = [other for other in ("level", "@service", "@host", *known) if other != name]
    for is_similar in (_is_respelled, _is_nested, _is_synonym, is_mistyped):
        for other in candidates:
            if is_similar(name, other):
                return other
    return ""


def is_equivalent_name(name: str, other: str) -> bool:
    """True if a name that no message has can hardly stand for anything but the field `other`."""
    both = {_letters(name), _letters(other)}
    is_equivalent = any(both <= group for group in _EQUIVALENT_LETTERS)
    return is_equivalent or _is_respelled(name, other) or is_surely_mistyped(name, other)


def is_surely_mistyped(name: str, other: str) -> bool:
    """Check whether `name` is almost certainly a typo for `other`, rather than a different word.

    This is stricter than `is_mistyped`: it rejects short words and those that end in "id" or "ip", so that client_id is
    not taken for client_ip, nor pid for ppid.
    """
    if not is_mistyped(name, other) or len(_words(name)) != len(_words(other)):
        return False
    for typed, meant in zip(_words(name), _words(other), strict=True):
        # A replaced letter often makes another word, as in port and post. So it needs a longer word than a missing,
        # extra or swapped one does.
        has_wrong_letter = len(typed) == len(meant) and sorted(typed) != sorted(meant)
        shortest = SHORTEST_WRONG_LETTER if has_wrong_letter else SHORTEST_TYPO
        if typed != meant and (len(meant) < shortest or meant.endswith(("id", "ip"))):
            return False
    return True


def _is_respelled(name: str, other: str) -> bool:
    """True if two names differ only in case, separators or a unit suffix, such as took and took_ms."""
    return _letters(name) in (_letters(other), without_unit(other))


def _is_nested(name: str, other: str) -> bool:
    """True for status and http.status, in either order."""
    shorter, longer = sorted((name.lower().lstrip("@"), other.lower()), key=len)
    return longer.endswith(f".{shorter}")


def _is_synonym(name: str, other: str) -> bool:
    if unit_in(name) not in (None, unit_in(other)):  # The typed number would get another meaning.
        return False
    stems = {without_unit(name), without_unit(other)}
    return len(stems) == 1 or any(stems <= group for group in _SYNONYM_LETTERS)


def is_mistyped(name: str, other: str) -> bool:
    """Check whether `name` differs from `other` by one typo: a missing, extra, wrong or swapped letter.

    Case and separators are ignored. A difference in the first letter, in a digit or in the unit is not a typo.
    """
    typed, meant = _letters(name), _letters(other)
    if len(meant) < SHORTEST_TYPO or typed[:1] != meant[0] or unit_in(name) not in (None, unit_in(other)):
        return False
    while typed and typed[:1] == meant[:1]:  # Skip the common prefix.
        typed, meant = typed[1:], meant[1:]
    if typed[:1].isdigit() or meant[:1].isdigit():
        return False

    # Both now begin at their first difference. One edit there must make them equal.
    swapped = typed[1:2] + typed[:1] + typed[2:]
    has_extra_letter = typed[1:] == meant
    lacks_letter = typed == meant[1:]
    has_wrong_letter = typed[1:] == meant[1:]
    return has_extra_letter or lacks_letter or has_wrong_letter or swapped == meant


def _words(name: str) -> list[str]:
    return re.findall(r"[^\W_]+", re.sub(r"([a-z\d])([A-Z])", r"\1 \2", name).lower())


def _letters(name: str) -> str:
    return "".join(_words(name))


def without_unit(name: str) -> str:
    """The letters of a name without a unit at its end."""
    words = _words(name)
    has_suffix = len(words) > 1 and unit_in(f"x_{words[-1]}")
    return "".join(words[:-1] if has_suffix else words)


_BUILTIN_BY_LETTERS = {_letters(name): builtin for builtin, names in BUILTINS.items() for name in names.split()}
_SYNONYM_LETTERS = [set(map(_letters, group.split())) for group in _SYNONYMS]
_EQUIVALENT_LETTERS = [set(map(_letters, group.split())) for group in _EQUIVALENTS]
