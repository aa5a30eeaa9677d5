"""Defines the keys that describe a line format, in a user's `[formats.NAME]` and in the built-in TOML files."""

from typing import Annotated

from msgspec import Meta, Struct

FORMAT_FIELD = "threefold.format"  # names the format that has read a record, and precedes the fields that it has given
FEWEST_MEMBERS = 4  # Fewer names would not identify a format reliably.

_Expressions = Annotated[
    tuple[Annotated[str, Meta(min_length=1, max_length=4_000)], ...], Meta(max_length=32, extra={"verbatim": True})
]


class FormatDescription(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A [line format](line-formats.md) of your own, or changes to a built-in one."""

    services: Annotated[
        tuple[Annotated[str, Meta(min_length=1, max_length=256)], ...],
        Meta(max_length=100, description="services whose lines have this format; `*` stands for any text"),
    ] = ()
    base: Annotated[str, Meta(description="a built-in format that supplies the keys that are left out")] = ""
    pattern: Annotated[_Expressions, Meta(description="a template such as `<time> <level> <msg>`, or several")] = ()
    regexp: Annotated[_Expressions, Meta(description="a regular expression with named groups, or several")] = ()
    extras: Annotated[_Expressions, Meta(description="regular expressions for fields that only some lines have")] = ()
    start: Annotated[str, Meta(description="a regular expression for the start of a record's first line")] = ""
    time: Annotated[str, Meta(description="the layout of the time, such as `%d/%m/%Y %H:%M:%S`")] = ""
    tz: Annotated[str, Meta(description="the zone of times without an offset, such as Europe/Berlin")] = ""
    time_field: Annotated[str, Meta(description="the field with the time, if it has an unusual name")] = ""
    levels: Annotated[dict[str, str], Meta(description="the level for each value, such as `E` or `5xx`")] = {}
    level_field: Annotated[str, Meta(description="the field with the level, if it has an unusual name")] = ""


class FormatExample(Struct, frozen=True, forbid_unknown_fields=True):
    """A record as its program writes it, and what must come of it.

    Attributes:
        fields: some of its fields.
        time: in RFC 3339, if the text has one. It must be in the past.
        level: its normalised level, if it has one.
    """

    text: str
    fields: dict[str, str | int | float | bool] = {}
    time: str = ""
    level: str = ""


class BuiltinDescription(FormatDescription, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A format that we ship. It applies by itself if it has a `mark` or `members`, and otherwise needs its name.

    Attributes:
        summary: for `threefold formats`.
        mark: a short RE2 expression that is found in its lines, and in those of no other program. It is searched in
            whole batches and behind prefixes, so it has neither `^` nor `$`.
        members: the marker of a JSON format. An object must have all these members, of which the rarest is first.
        names: it applies to the lines that fit it if their service, their file or their container's image has one of
            these names, in which `*` stands for any text.
        continuation: for a format with `start` that applies by `names`. Other programs may write to the same source, so
            the usual rules decide about the lines below a start, except that those with this beginning continue it.
        time_is_start: its time is when a connection began, and the line is written `duration_ms` later.
    """

    summary: str
    examples: Annotated[tuple[FormatExample, ...], Meta(min_length=1)]
    mark: str = ""
    members: Annotated[tuple[str, ...], Meta(min_length=FEWEST_MEMBERS)] = ()
    names: tuple[str, ...] = ()
    continuation: str = ""
    time_is_start: bool = False
