"""Derives Loki's labels for where a record comes from, such as `host`, `pod` and `filename`, from our own fields.

A shipper of Loki sends these labels. Our collector stores the same facts under other names, such as `k8s.pod.name`, so
the labels are derived in each query. That also serves the records of earlier releases. A record may also have a field
with the label's name, its *own* field, and `Origin` says which of the two wins.
"""

import enum
from collections.abc import Collection, Mapping

from common.query.conditions.condition_tree import Builtin, Contains, Subject
from common.query.records.service_and_host import COLLECTOR_HOST, HANDLER_HOST, SERVICE_NAME
from common.query.values.text_normalisation import EXTRACTED

HOST = "host"
IS_COLLECTED = Contains(COLLECTOR_HOST, "")
# The fields that hold what the collector knows, by label. The first one with a value counts.
COLLECTED = {
    HOST: ("_HOSTNAME", "prefix.host", "k8s.node.name", HOST, COLLECTOR_HOST),
    "filename": ("log.file.path",),
    "namespace": ("k8s.namespace.name",),
    "pod": ("k8s.pod.name",),
    "container": ("k8s.container.name", "CONTAINER_NAME", "container_name"),
}
DERIVED_LABELS = frozenset((SERVICE_NAME, *COLLECTED, *(name + EXTRACTED for name in COLLECTED)))

_SENDER_HOST_FIELDS = ("resource.host.name", HANDLER_HOST)  # of programs that send their records themselves
_OF_SYSLOG = ("program", "syslog.facility")  # Beside one of these, the field `host` is the sender in a syslog prefix.


class Origin(enum.StrEnum):
    """How a label ranks what is known about the origin of a record against the record's own field."""

    IGNORED = ""  # The label is the record's own field.
    PREFERRED = "preferred"  # As in Loki, the line's own value is then NAME_extracted.
    HIDING = "hiding"  # The label is absent where PREFERRED would replace the own field.


def inputs(name: str, origin: Origin, fields: Collection[str]) -> list[Subject]:
    """Return the fields and built-in values from which `value` derives a Loki label such as `host` or `pod`.

    Our collector stores these facts under other names, which COLLECTED lists, such as `k8s.pod.name` for `pod`.
    `fields` has the names that are stored. With the origin PREFERRED, the collector's value beats the record's own
    field of that name, which is then shown as NAME_extracted. An empty result means that the label is simply the own
    field.
    """
    if name == SERVICE_NAME:
        return [Builtin.SERVICE]
    if origin is Origin.PREFERRED:
        name = name.removesuffix(EXTRACTED)
    if name not in COLLECTED:
        return []

    wanted: list[str] = []
    has_collected_records = COLLECTOR_HOST in fields
    if has_collected_records:
        wanted += [COLLECTOR_HOST, name, *COLLECTED[name]]
    if name == HOST:  # The host may also come from a sender's fields.
        wanted += _SENDER_HOST_FIELDS
        if has_collected_records:
            wanted += _OF_SYSLOG
    return [field for field in wanted if field in fields]


def value(name: str, origin: Origin, own: str, values: Mapping[Subject, str]) -> str:
    """Return the value of the label `name` for one record, or "" if it has none.

    `own` is the record's own field of that name, and `values` has the values of its `inputs`. `origin` decides between
    the own field and what the collector knows. A label such as `host_extracted` gets the own field that the collector's
    value has displaced.
    """
    if name == SERVICE_NAME:
        return values.get(Builtin.SERVICE) or own
    if name in COLLECTED:
        return _collector_label_value(name, origin, own, values)
    return own or _displaced_value(name, origin, values)


def _collector_label_value(
    label: str, precedence: Origin, logged_value: str, stored_fields: Mapping[Subject, str]
) -> str:
    """Return the value of a label such as `pod` or `host` for one record, or "" if the label is absent.

    There may be two candidates. `logged_value` is the record's field of that name, such as pod=a. `stored_fields` may
    have what our collector has stored, such as k8s.pod.name=b. If both exist, `precedence` decides: PREFERRED gives
    "b", and HIDING gives "".
    """
    if precedence is Origin.HIDING:
        return "" if _value_from_collector(label, stored_fields) else logged_value

    # A program that sends its records without the collector may name its host too.
    sender_host = ""
    if label == HOST:
        sender_host = next(filter(None, map(stored_fields.get, _SENDER_HOST_FIELDS)), "")
    return _value_from_collector(label, stored_fields) or logged_value or sender_host


def _displaced_value(label: str, precedence: Origin, stored_fields: Mapping[Subject, str]) -> str:
    """Return the value of a label such as `pod_extracted`, or "" if the label is absent.

    With PREFERRED, the label `pod` shows our collector's value if there is one. The record's own field `pod`
    is then shown as `pod_extracted`.
    """
    field = label.removesuffix(EXTRACTED)
    if precedence is Origin.PREFERRED and field in COLLECTED and _value_from_collector(field, stored_fields):
        return stored_fields.get(field, "")
    return ""


def _value_from_collector(name: str, values: Mapping[Subject, str]) -> str:
    """Return the collector's value for a label, or "" if the record was not collected or has no such value.

    The result is also "" if the record's field `host` comes from a syslog prefix, because that already names the
    sender.
    """
    if not values.get(COLLECTOR_HOST):
        return ""
    # The first field with a value wins. The record's own `host` is listed just before `collector.host`, but is never
    # returned: it only marks where to stop for a syslog line, which may be from another machine than the collector's.
    for field in filter(values.get, COLLECTED[name]):
        if field != HOST:
            return values[field]
        if any(map(values.get, _OF_SYSLOG)):
            break
    return ""
