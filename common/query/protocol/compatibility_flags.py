"""Sets the flag by which a request tells nodes of earlier releases that it names dimensions which they may not know.

A node takes an unknown dimension for a field that no message has, and so would answer wrongly. But it refuses a frame
with an unknown flag, and the client then asks the next node. If all refuse, it raises NotUpgradedError. A term of a
search needs no flag, because a node cannot decode a subject that it does not know.
"""

from msgspec.structs import force_setattr

from common.query.group_by_dimensions import RECORD_VALUES


class GroupingRequest:
    """A mixin for the requests that name dimensions. This release sets their flag in a frame, and never reads it.

    Attributes:
        record_values: a dimension is one of RECORD_VALUES, which nodes of 0.8.0 do not know.
    """

    __slots__ = ()

    def dimensions_json(self) -> str:
        """A JSON text that contains all dimensions of the request."""
        raise NotImplementedError

    def before_encode(self) -> None:
        if self.needs_record_values():
            force_setattr(self, "record_values", True)  # type: ignore[arg-type]

    def needs_record_values(self) -> bool:
        """Check whether the request groups by a derived value, such as `@record(release)`."""
        return mentions_record_value(self.dimensions_json())


def mentions_record_value(json_text: str) -> bool:
    """Check whether a string in a JSON text ends with a derived value's name, as in `["host","@record(release)"]`."""
    return any(f'{name}"' in json_text for name in RECORD_VALUES)
