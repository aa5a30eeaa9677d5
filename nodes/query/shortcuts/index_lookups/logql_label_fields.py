"""Works out from the index of a part which stored fields give a LogQL label its value; see `evaluation.labels`.

The *sources* of a label are the fields that may give its value, in order of precedence. A label with an `origin` also
depends on where a record came from, such as its service. A *cube* is a table of counts in the index, with an *axis* for
each field.
"""

from common.query.conditions.condition_tree import Subject
from common.query.labels.host_pod_file_labels import Origin
from common.query.labels.loki_labels import DETECTED_LEVEL, Label
from nodes.storage.search_index_exports import MOST_VALUES, Cube, PartIndex


def simplified(label: Label, part: PartIndex) -> Label:
    """Return a LogQL label without its `origin` if the index shows that this changes no value in the part.

    A label with an origin is also derived from where a record came from, such as its service. One without simply takes
    the first of its source fields that is set, which is cheaper. If in doubt, return the label unchanged.
    """
    if not label.origin or (fields := fields_in(part)) is None:
        return label
    return label if label.origin_inputs(fields) else label._replace(origin=Origin.IGNORED)


def sources_in(part: PartIndex, label: Label) -> list[Subject] | None:
    """Return the subjects (mostly fields) from which a LogQL label takes its value in a part, in order of precedence.

    The list ends at a field that every message has, because later ones cannot matter. Return None if the index does not
    list all the part's fields.
    """
    fields = fields_in(part)
    if fields is None and label.name != DETECTED_LEVEL:
        return None
    sources = label.sources(fields or ())

    # The label is also derived from where a record came from, so all its inputs are needed.
    if simplified(label, part).origin:
        return list(dict.fromkeys([*sources, *label.origin_inputs(fields or ())]))
    for count, source in enumerate(sources[:-1], 1):
        # With fewer fields, a smaller table of counts in the index can answer.
        if isinstance(source, str) and _is_always_set(source, part):
            return sources[:count]
    return sources


def axis(label: Label, source_axes: list[int], cube: Cube) -> tuple[list[str], bytes] | None:
    """Derive a label for each combination of a cube, which is a table of counts by the values of some fields.

    Args:
        label: the one to derive.
        source_axes: the numbers of the cube's axes that have its sources, in the order of precedence.
        cube: each of its axes has a list of values, and for each combination a one-byte code, which is an index into
            that list. The code after the last index stands for an absent value.

    Returns: the values and the codes of such an axis for the label; None if it has too many values.
    """
    candidates = [label.default, *(value for source in source_axes for value in cube.values[source])]
    values = list(dict.fromkeys(filter(None, candidates)))  # An empty value counts as absent.
    if len(values) > MOST_VALUES:
        return None
    code_of = {value: code for code, value in enumerate(values)}
    absent = len(values)
    codes = bytes([absent]) * len(cube.counts)
    for rank, source in enumerate(source_axes):
        # Convert the codes of this source to those of the label. They fill in the combinations without a value.
        conversion = bytes(code_of.get(value, absent) for value in cube.values[source]).ljust(256, bytes([absent]))
        fallbacks = cube.codes[source].translate(conversion)
        if rank == 0:
            codes = fallbacks
        elif absent in codes:
            codes = bytes(other if code == absent else code for code, other in zip(codes, fallbacks, strict=True))
    if label.default:
        codes = codes.replace(bytes([absent]), bytes([code_of[label.default]]))
    return values, codes


def derived_axis(label: Label, axes: dict[Subject, int], cube: Cube) -> tuple[list[str], bytes] | None:
    """Compute a LogQL label for each row of a cube (a table of counts), as a further column, or *axis*.

    This is `axis` for a label with an `origin`, which `Label.derived` computes from several inputs. `axes` maps each
    input to the number of its axis in the cube.

    Return the distinct values, and a one-byte code for each row, such as `["api", "web"]` and the codes 1, 0, 2, where
    2 means absent. Return None if there are too many values for one byte.
    """
    # Derive the label once for each distinct tuple of codes. The code after an axis's last value reads as "".
    combinations = list(zip(*(cube.codes[axis_number] for axis_number in axes.values()), strict=True))
    choices = [[*cube.values[axis_number], ""] for axis_number in axes.values()]
    results = {
        codes: label.derived({subject: texts[code] for subject, texts, code in zip(axes, choices, codes, strict=True)})
        for codes in dict.fromkeys(combinations)
    }

    # Encode the results as an axis, in which the last code means absent.
    values = list(dict.fromkeys(filter(None, results.values())))
    if len(values) > MOST_VALUES:
        return None
    code_of = {value: code for code, value in enumerate([*values, None])}
    return values, bytes(code_of[results[codes]] for codes in combinations)


def fields_in(part: PartIndex) -> list[str] | None:
    """The names of all fields of a part; None if its index does not list them all."""
    others = part.entry.overflow_names
    return None if others is None else [*part.entry.fields, *others]


def _is_always_set(field: str, part: PartIndex) -> bool:
    """True if a cube shows that each message of a part has a value in a field, and none is empty."""

    def prove() -> bool:
        """Check in the field's cube that no row has an empty or a missing value."""
        named_cube = part.cube([field])
        if not named_cube:
            return False
        names, cube = named_cube
        axis_number = 1 + names.index(field)  # The first axis has the levels.
        absent_code = len(cube.values[axis_number])
        return "" not in cube.values[axis_number] and absent_code not in cube.codes[axis_number]

    return part.is_proven(f"{field} is always set", prove)
