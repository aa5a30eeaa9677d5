"""The counts of forms as they travel from a node to a facade."""

from typing import Annotated, NamedTuple

from msgspec import Meta

from common.protocol.content import Cursor
from common.query.forms import FORM_CHARACTERS
from common.query.levels import LEVELS
from common.query.steps import TREND_STEPS

REPLY_FORMS = 10_000  # limit on the forms of a reply

_Number = Annotated[int, Meta(ge=0)]


class FormCount(NamedTuple):
    """The messages that have one form.

    Attributes:
        form: see `common.query.forms`.
        messages: their number.
        level: the highest one, as an index of LEVELS; -1 if none has a level.
        first_ms: the time of the oldest.
        last_id: of the newest.
        steps: the steps of time that have any, counted from 1970.
        counts: the messages in each of these.
    """

    form: Annotated[str, Meta(max_length=FORM_CHARACTERS)]
    messages: _Number
    level: Annotated[int, Meta(ge=-1, lt=len(LEVELS))]
    first_ms: _Number = 0
    last_id: Cursor = ""
    steps: Annotated[tuple[_Number, ...], Meta(max_length=TREND_STEPS)] = ()
    counts: Annotated[tuple[_Number, ...], Meta(max_length=TREND_STEPS)] = ()
