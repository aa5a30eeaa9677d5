"""Makes a node reject grouping by kinds of messages if the sender's release computes those kinds differently."""

import re

from msgspec.structs import force_setattr

from common.errors import InvalidMessageError

# Rules for new kinds group by these dimensions. Releases compute them differently, so a known bug would look new.
_KINDS_OF_RULES = re.compile(r'"\\u0000form"|"@error\(\\u0000kind')


class GroupingRequest:
    """A mixin for the requests that group messages by dimensions.

    Their field `kinds` is set in the frame if a dimension is a kind of message, so that a node of 0.6.0 refuses them.
    """

    __slots__ = ()
    kinds: bool

    def dimensions_json(self) -> str:
        """A JSON text that contains all dimensions of the request."""
        raise NotImplementedError

    def before_encode(self) -> None:
        dimensions = self.dimensions_json()
        if "@record(" in dimensions or _KINDS_OF_RULES.search(dimensions):
            force_setattr(self, "kinds", True)  # type: ignore[arg-type]

    def after_decode(self) -> None:
        if not self.kinds and _KINDS_OF_RULES.search(self.dimensions_json()):
            raise InvalidMessageError("the kinds of messages have changed; ask a node of the sender's release")
