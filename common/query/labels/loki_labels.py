"""Maps the fields of a message to *labels*, the names under which Loki's API shows them.

For example, the field `resource.k8s.pod.name` is the label `k8s_pod_name`. Which fields supply a given label differs
from message to message. So a query names the label, encoded as a *subject* that stands in for a field's name, and nodes
resolve it (`nodes.query.evaluation.logql_labels`). A label is never empty: an empty value counts as absent.
"""

import functools
import re
from collections.abc import Collection, Container, Mapping
from typing import NamedTuple

from common.protocol.log_message import FieldValue
from common.query.conditions.condition_tree import ERROR_DIMENSIONS, LABEL_PREFIX, Builtin, Subject
from common.query.labels import host_pod_file_labels
from common.query.labels.host_pod_file_labels import Origin
from common.query.loki.parsers import sanitised
from common.query.records.service_and_host import SERVICE_LABELS, SERVICE_NAME, UNKNOWN_SERVICE
from common.query.values.text_normalisation import NOTES, SERVICE_NAME_NOTE, as_text, composed

LABEL_NAME = "[A-Za-z_][A-Za-z0-9_]{0,127}"
NO_NAME = "no label"  # no field gives a label of this name
DETECTED_LEVEL = "detected_level"
DEFAULTS = {SERVICE_NAME: UNKNOWN_SERVICE, DETECTED_LEVEL: "unknown"}

_OF_TEXT = (Builtin.TEXT, Builtin.ANY_TEXT, Builtin.JSON_LINE, *ERROR_DIMENSIONS)
_SUBJECT = re.compile(
    rf"{LABEL_PREFIX}({'|'.join(Origin)})(|line|json|logfmt|rebuilt|error):(\w*):([^\0]*)\0?(.*)", re.DOTALL
)


class Label(NamedTuple):
    """A label in a query. A field of this name that a stage has extracted replaces it.

    Attributes:
        or_label: the name of a stored label that stands in for an absent value.
        or_text: the last fallback. "line" is the whole text. "json" is the message inside the text if that is a JSON
            object, and else the whole text. "logfmt" does the same for any wrapper. "rebuilt" is the line of
            `common.query.loki.rebuild_json_lines`, and "error" is the `__error__` that `| json` gives a collected line.
        reading: what a record from Loki's push route has instead; see `common.query.loki.pushed_line_expressions`.
        origin: how `name` and `or_label` use what is known about the origin of any other record.
    """

    name: str
    or_label: str = ""
    or_text: str = ""
    reading: str = ""
    origin: Origin = Origin.IGNORED

    @classmethod
    def named(cls, name: str, origin: Origin = Origin.PREFERRED) -> "Label":
        """The label that a name means in a query."""
        return cls(name, origin=origin if name in host_pod_file_labels.DERIVED_LABELS else Origin.IGNORED)

    @property
    def subject(self) -> str:
        """What stands for the label wherever a term, a stage or a table takes the name of a field."""
        subject = f"{LABEL_PREFIX}{self.origin}{self.or_text}:{self.or_label}:{self.name}"
        return f"{subject}\0{self.reading}" if self.reading else subject

    @property
    def wrapper_start(self) -> str | None:
        """`or_text` unwraps only the texts with this prefix; None if it never unwraps."""
        return {"json": "{", "logfmt": ""}.get(self.or_text)

    @property
    def reads_rebuilt_line(self) -> bool:
        return self.or_text in ("rebuilt", "error")

    @property
    def default(self) -> str | None:
        """The value for a message in which none of the `sources` has one."""
        return DEFAULTS.get(self.name)

    def sources(self, fields: Collection[str]) -> list[Subject]:
        """Return the fields or built-in values that may supply this label, given the names of the stored fields.

        They are in order of precedence: the first one that a message has gives the value.
        """
        if self.name == DETECTED_LEVEL:
            return [Builtin.LEVEL]
        names = SERVICE_LABELS if self.name == SERVICE_NAME else (self.name, self.or_label or self.name)
        # Several fields may give one label, as `k8s.pod` and `k8s_pod` do.
        candidates = {field for field in fields if label_name(field) in names and field not in NOTES}
        ordered = sorted(candidates, key=lambda field: (names.index(label_name(field)), _precedence(field)))
        if self.name == SERVICE_NAME and SERVICE_NAME_NOTE in fields:  # it overrules what a line has given
            ordered.insert(0, SERVICE_NAME_NOTE)
        return [*ordered, Builtin.TEXT] if self.or_text else [*ordered]

    def origin_inputs(self, fields: Collection[str]) -> list[Subject]:
        """What the label reads besides its `sources`. If there is anything, only `derived` can tell its value."""
        names = (self.name, self.or_label) if self.origin else ()
        return [subject for name in names for subject in host_pod_file_labels.inputs(name, self.origin, fields)]

    def derived(self, values: Mapping[Subject, str]) -> str | None:
        """Compute the value of a label that depends on a record's origin, such as its file or container.

        `values` has the record's values for the label's `sources` and `origin_inputs`.
        """
        fields = tuple(subject for subject in values if isinstance(subject, str))
        for name in filter(None, (self.name, self.or_label)):
            stored_value = next(filter(None, map(values.get, _own_sources(name, fields))), "")
            if value := host_pod_file_labels.value(name, self.origin, stored_value, values):
                return value
        return self.default


@functools.lru_cache(maxsize=256)
def _own_sources(name: str, fields: tuple[str, ...]) -> list[Subject]:
    return Label(name).sources(fields)


@functools.lru_cache(maxsize=1_024)
def label_of(subject: Subject) -> Label | None:
    """The label that a subject stands for; None for any other subject."""
    if isinstance(subject, str) and (parts := _SUBJECT.fullmatch(subject)):
        origin, or_text, or_label, name, reading = parts.groups()
        return Label(name, or_label, or_text, reading, Origin(origin))
    return None


def extracted_name(subject: str) -> str:
    """The name of the extracted field that would replace a subject."""
    return label.name if (label := label_of(subject)) else subject


def may_read_text(subject: Subject) -> bool:
    """True if the value of a subject may be the text of a message."""
    return bool(label.or_text) if (label := label_of(subject)) else subject in _OF_TEXT


def is_in_line(field: str, stream_labels: Container[str]) -> bool:
    """True if a field may have been a part of the line that was sent, and does not describe its source."""
    return not field.startswith("resource.") and label_name(field) not in stream_labels


@functools.lru_cache(maxsize=16_384)
def label_name(field: str) -> str:
    """The name of a field as a label: `resource.k8s.pod.name` becomes `k8s_pod_name`, and `2xx` becomes `_2xx`."""
    return sanitised(composed(field.removeprefix("resource.") or field))


def labels_of(fields: Mapping[str, FieldValue], level: str) -> dict[str, str]:
    """Return all labels of a message, given its stored fields and its normalised level, which may be "".

    The result always has `service_name` and `detected_level`.
    """
    labels: dict[str, str] = {}
    for field in sorted(fields, key=_precedence):
        if field not in NOTES and (value := as_text(fields[field])):
            labels.setdefault(label_name(field), value)
    services = (as_text(fields.get(SERVICE_NAME_NOTE, "")), *map(labels.get, SERVICE_LABELS))
    labels[SERVICE_NAME] = next(filter(None, services), DEFAULTS[SERVICE_NAME])
    labels[DETECTED_LEVEL] = level or DEFAULTS[DETECTED_LEVEL]
    return labels


def _precedence(field: str) -> tuple[bool, str]:
    """Orders the fields of one label: the exact name first, then the others by code point."""
    return label_name(field) != field, field
