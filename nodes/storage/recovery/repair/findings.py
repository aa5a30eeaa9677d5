"""What a repair tells the operator before it changes anything."""

from dataclasses import dataclass, field
from typing import NamedTuple


class Loss(NamedTuple):
    """Messages of one topic that no source has. Unless it `is_exact`, the count may include removed ones."""

    topic: str
    first_ms: int
    last_ms: int
    messages: int
    is_exact: bool


@dataclass
class RepairReport:
    """The result of a repair, if it is applied.

    Attributes:
        damage, remedies: a sentence for each damaged file, and for each source that has helped.
        losses: the messages that are known to be lost.
        doubts: a sentence for each thing that the damage makes impossible to know.
    """

    damage: list[str] = field(default_factory=list)
    remedies: list[str] = field(default_factory=list)
    losses: list[Loss] = field(default_factory=list)
    doubts: list[str] = field(default_factory=list)

    @property
    def is_whole(self) -> bool:
        """True if the repair is known to lose nothing."""
        return not (self.losses or self.doubts)
