"""Adds the `name=value` pairs at the end of a log line, and the results of built-in formats, to a record's fields.

For example, `payment failed order=7 host=db-2` gives the fields `order` and `host`. Pairs only add fields: they do not
override the record's time, level, service or host. Here `host=db-2` could be mistaken for the host that logged the
line, so a hidden field (a *note*) records the true one. The same applies to a field `job` that came from the line.
"""

from collections.abc import Callable, Mapping
from types import NoneType
from typing import Any

from common.formats.lines.format_schema import FORMAT_FIELD
from common.formats.lossless_values import unique
from common.query.conditions.condition_tree import Builtin, Subject
from common.query.labels.loki_labels import DEFAULTS, Label
from common.query.levels.log_level_from_fields import is_read, stated_by
from common.query.records import service_and_host
from common.query.records.line_format_to_record import OWN_PREFIX, logged_pairs, pairs_beside
from common.query.records.service_and_host import JOB, SERVICE_LABELS, SERVICE_NAME
from common.query.values.text_normalisation import GUESS_END, SERVICE_NAME_NOTE
from facade.ingest.cooperative_yielding import CHECKPOINT_CHARACTERS, checkpoint
from facade.ingest.field_name_collisions import Leaf, leaves_of
from facade.ingest.record_types import LogRecord, line_of

_SOURCE_FIELDS = frozenset(name for names in service_and_host.FIELDS.values() for name in names)
_PLAIN_SOURCES = ("service", "host")  # Such a pair names the service or the host, if no other field does.
_SOURCE_NOTES = (*service_and_host.NOTE_OF.values(), SERVICE_NAME_NOTE)


def pairs_in(text: str) -> dict[str, Any]:
    """The pairs at the end of the line that a program has logged."""
    if len(text) > CHECKPOINT_CHARACTERS:
        checkpoint()
    return logged_pairs(text)


def has_special_meaning(name: str) -> bool:
    """True if a pair with this name is more than a field: it may pass for a level, a service, a host or a note."""
    return is_read(name) or name in _SOURCE_FIELDS or OWN_PREFIX in name


class PairReader:
    """Adds fields to records without displacing existing ones. This is the last step of `LineReader`.

    Args:
        most_fields: the limit on the fields of a message.
        defaults: the fields that the sender gives to each record that lacks them.
    """

    def __init__(self, most_fields: int, defaults: Mapping[str, Any]) -> None:
        self._most_fields = most_fields
        self._defaults = defaults

    def read(self, record: LogRecord, pairs: dict[str, Any], *, has_job_of_line: bool) -> None:
        """Add pairs to the record, and note its true service and host if any new field could pass for them.

        `has_job_of_line` says that the record's field `job`, if it has one, came from its line and not from a label.
        """
        misleading: tuple[str, ...] = ()
        if pairs:
            misleading = self._add_pairs(record, pairs, _flatten(self._defaults, record.shared, record.fields))
        if has_job_of_line and JOB in record.fields:
            misleading = (*misleading, JOB)
        if misleading:
            self._note_sources(record, misleading)

    def read_of_format(
        self, record: LogRecord, name: str, level: object, fields: dict[str, Any], *, guess: str | None
    ) -> None:
        """Add the result of the built-in format `name` to a record: its name, its level and its fields.

        The level is added only if the sender gave none, and nothing is added if there is no room. Unless `guess` is
        None, it is stored after these fields as the note GUESS_END, so that drop queries can tell which fields were
        guessed.
        """
        # The format's name, the level and the closing note must all fit beside the fields that the record will have.
        known = _flatten(self._defaults, record.shared, record.fields)
        added: dict[str, object] = {FORMAT_FIELD: name}
        if level and "level" not in known and "level" not in record.fields and not stated_by(known).is_final:
            added["level"] = level
        closing_note = {} if guess is None else {GUESS_END: guess}
        known |= added | closing_note
        if len(known) > self._most_fields:
            return

        # The order matters: the guessed fields stand between FORMAT_FIELD and GUESS_END. `_add_pairs` returns the new
        # names that could be mistaken for the record's service or host, and the true ones are then recorded.
        record.fields = {**record.fields, **added}
        if misleading := self._add_pairs(record, fields, known):
            self._note_sources(record, misleading, may_name=False)
        record.fields = {**record.fields, **closing_note}

    def add_derived(self, record: LogRecord, derive: Callable[[Mapping[str, Any]], dict[str, Any]]) -> None:
        """Call `derive` with all of a record's flattened fields, and add the fields that it returns, if they fit."""
        added = derive(_flatten(self._defaults, record.shared, record.fields))
        if added and self.has_room(record, len(added)):
            fields = _with_pairs(record.fields, added)
            if GUESS_END in fields:
                # The note that ends the guessed fields moves behind the new ones.
                fields[GUESS_END] = fields.pop(GUESS_END)
            record.fields = fields

    def has_room(self, record: LogRecord, count: int) -> bool:
        """True if so many further fields would displace no other."""
        return len(_flatten(self._defaults, record.shared, record.fields)) + count <= self._most_fields

    def _add_pairs(self, record: LogRecord, pairs: dict[str, Any], known: dict[str, Any]) -> tuple[str, ...]:
        """Add the `name=value` pairs of a line to the record's fields, as far as the limit on fields allows.

        `known` are all fields that the record has so far, flattened. Return the added names that could be mistaken for
        the record's own service or host, such as `host` in `cannot connect host=db-2`.
        """
        # Leave room for the hidden fields in which the caller may record the true service and host.
        room = self._most_fields - len(known) - len(_SOURCE_NOTES)
        added = pairs_beside(record.text, known, pairs, room, line_of)
        record.fields = _with_pairs(record.fields, added)
        return tuple(_SOURCE_FIELDS.intersection(added))

    def _note_sources(self, record: LogRecord, misleading: tuple[str, ...], *, may_name: bool = True) -> None:
        """Record the true service and host in hidden fields (*notes*), so that no other field passes for them.

        If web-1 logs `cannot connect host=db-2`, the new field `host` is *misleading*, and a note says that the host is
        web-1. `misleading` has the names of such fields from the text; all others are *trusted*. With `may_name`, a
        misleading field is *believed* after all if no trusted one names the service or the host.
        """
        other_fields = {name: value for name, value in record.fields.items() if name not in misleading}
        trusted = _flatten(self._defaults, record.shared, other_fields)
        # A pair that is called just `service` or `host` is believed, but only if no trusted field gives that name.
        believed = {name: record.fields[name] for name in _PLAIN_SOURCES if may_name and name in misleading}
        # A `job` is believed too if it looks like a name rather than an id, and nothing trusted names the service.
        is_named_job = may_name and JOB in misleading and service_and_host.may_be_label(record.fields[JOB])
        if is_named_job and not _source(Builtin.SERVICE, record.text, trusted):
            believed[JOB] = record.fields[JOB]

        # Write a note for the service and one for the host, if a misleading field could pass for it. DENIALS has the
        # values that say "this record has none".
        for subject, note in service_and_host.NOTE_OF.items():
            if any(name in service_and_host.FIELDS[subject] for name in misleading):
                name = _source(subject, record.text, trusted) or _source(subject, "", believed)
                record.fields = {**record.fields, note: name or service_and_host.DENIALS[note]}
        if any(name in SERVICE_LABELS for name in misleading):  # LogQL derives its `service_name` by rules of its own
            name = _service_name(trusted) or _service_name(believed) or DEFAULTS[SERVICE_NAME]
            record.fields = {**record.fields, SERVICE_NAME_NOTE: name}


def _flatten(*objects: Mapping[str, Any]) -> dict[str, Any]:
    """Flatten several sets of fields into one dict with dotted names. Later values replace earlier ones."""
    flat: dict[str, Any] = {}
    for members in filter(None, objects):
        has_no_objects_or_nulls = {dict, NoneType}.isdisjoint(map(type, members.values()))
        flat.update(members if has_no_objects_or_nulls else leaves_of(members))
    return flat


def _with_pairs(fields: Mapping[str, Any], pairs: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields with the pairs added. An object that shares a pair's name is flattened, so both survive."""
    if fields.keys().isdisjoint(pairs):
        return {**fields, **pairs}
    members: list[Leaf] = []
    for name, value in fields.items():
        members += leaves_of(value, f"{name}.") if name in pairs and type(value) is dict else [(name, value)]
    return unique([*members, *pairs.items()])


def _source(subject: Subject, text: str, fields: Mapping[str, Any]) -> str:
    """The service or the host of a record; "" for none."""
    names = {name: line_of(fields[name]) for name in _SOURCE_FIELDS.intersection(fields)}
    return next(iter(service_and_host.source_of(subject, text, names).values()), "")


def _service_name(fields: Mapping[str, Any]) -> str:
    """The `service_name` that LogQL gives a record of these fields; "" for none."""
    return next(
        (line_of(fields[str(name)]) for name in Label(SERVICE_NAME).sources(fields) if fields[str(name)] != ""), ""
    )
