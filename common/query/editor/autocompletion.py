"""Autocompletion: suggests the keywords, stages, functions and names that may follow in a partly typed query.

It runs the real parser on the text before the last word. Whenever the parser asks for something at the end of that
text, a subclass records what it would have accepted. So a new stage gets its completion from its own `parse` method.
"""

import json
import re
from typing import Annotated

from msgspec import Meta, Struct

from common.errors import QueryError
from common.formats.lines.catalog import FormatCatalog
from common.query import functions
from common.query.conditions.condition_tree import Condition, Subject
from common.query.editor import language_reference
from common.query.editor.editor_outline import FilterPlace, made_fields, unfiltered_place
from common.query.pipelines.expressions import Formula
from common.query.stages.base import Stage
from common.query.syntax.split_query_text import PipelineReader, SplitQuery, read_pipeline
from common.query.syntax.stage_arguments import RESERVED

_LAST_WORD = re.compile(r"(?<![\w.@])[\w.@]*\Z")
_BARE_NAME = re.compile(r"@?[^\W\d]\w*(?:\.\w+)*|[^(].*\)")  # the second form is a default name, such as `sum(size)`


class Suggestion(Struct, frozen=True):
    """A replacement for the last word."""

    text: Annotated[str, Meta(description="With the space or parenthesis that follows it")]
    summary: Annotated[str, Meta(description="What a stage or function does; empty for other words")] = ""


class Completions(Struct, frozen=True):
    """What may stand at the end of a partly typed query. Only the caller knows the stored fields and their values."""

    typed: Annotated[str, Meta(description="The last word, which may be empty")]
    suggestions: Annotated[list[Suggestion], Meta(description="Columns, keywords, stages and functions")]
    field_suffix: Annotated[str | None, Meta(description="If a field name is allowed here: what follows it")]
    is_filter: Annotated[bool, Meta(description="A search term is allowed here")]
    fields: Annotated[list[str], Meta(description="The fields that the stages so far make")]
    unfiltered: Annotated[FilterPlace, Meta(description="A search that makes these fields, to look up their values")]


def complete(query: str, *, has_topics: bool = False, formats: FormatCatalog | None = None) -> Completions:
    """Return the suggestions for the word that is being typed at the end of a query, which may be invalid so far."""
    last_word = _LAST_WORD.search(query)
    typed = last_word[0] if last_word else ""
    before_word = query.removesuffix(typed)

    # Run the real parser up to that word. At the end of the text, it records what it would have accepted: keywords in
    # `words`, and in `name_suffix` what follows a name, or None if no name may stand there.
    parser = _CompletionParser(before_word, has_topics=has_topics, has_step=False, formats=formats)
    reading = parser.read()
    if not parser.has_reached_end:
        # The parser has stopped early, perhaps at a stage that is valid only with a step of time.
        parser = _CompletionParser(before_word, has_topics=has_topics, has_step=True, formats=formats)
        reading = parser.read()
    # Until a stage such as `stats` fixes the columns, the rows are messages, which may have any field.
    is_on_messages = reading.schema.is_open

    # Names of columns come first, then keywords, stages and functions.
    prefix = typed.lower()
    suggestions = []
    field_suffix = None
    if parser.name_suffix is not None:
        suffix = ") " if _closes_call(before_word, reading, has_topics=has_topics) else parser.name_suffix
        names = [name for name in _names(reading) if name.lower().startswith(prefix)]
        suggestions = [Suggestion(_quoted_if_needed(name) + suffix) for name in names]
        if is_on_messages:
            field_suffix = suffix
    suggestions += [word for word in parser.words if word.text.startswith(prefix)]

    # A word that begins no stage is a filter, or else a word to search for.
    is_outside_stage = is_on_messages and not parser.parts[-1].keyword
    first, *others = reading.parts
    complete_parts = [first, *(part for part in others if part.text)]  # A stage that is unfinished has no text yet.
    return Completions(
        typed=typed,
        suggestions=list(dict.fromkeys(suggestions)),
        field_suffix=field_suffix,
        is_filter=parser.is_in_filter or (is_outside_stage and not suggestions),
        fields=made_fields(reading.schema) if is_on_messages else [],
        unfiltered=unfiltered_place(complete_parts),
    )


class _CompletionParser(PipelineReader):
    """A parser that records what it expects when it reaches the end of the text.

    Attributes:
        words: the keywords, stages and functions that may follow.
        name_suffix: if a name may follow, what to write after it; otherwise None.
        is_in_filter: the text ends in a condition on messages.
    """

    def __init__(self, query: str, *, has_topics: bool, has_step: bool, formats: FormatCatalog | None) -> None:
        super().__init__(query, has_topics=has_topics, has_step=has_step, formats=formats)
        self._pipe += r"|\|\s*\Z"  # The name of a stage may follow.
        self.words: list[Suggestion] = []
        self.name_suffix: str | None = None
        self.is_in_filter = False

    @property
    def has_reached_end(self) -> bool:
        return bool(self.words) or self.name_suffix is not None or self.is_in_filter

    def expect(self, word: str) -> None:
        if self._is_at_end() and self._query[-1:].isspace():
            self.words += [Suggestion(f"{choice} ") for choice in word.split("|")]

    def aggregate_name(self) -> str:
        """Parse the name of an aggregate. At the end of the text, first suggest all aggregates."""
        if self._is_at_end():
            for entry in language_reference.aggregates():
                function = functions.aggregates()[entry.name]
                opening = "(" if function.needs_value else "() "
                self.words += [Suggestion(name + opening, entry.summary) for name in function.spellings()]
        return super().aggregate_name()

    def subject(self) -> Subject:
        if self._is_at_end():
            self.name_suffix = " "
        return super().subject()

    def condition(self) -> Condition:
        """Parse a condition. If it is unfinished or ends the text, note that a further term may follow."""
        try:
            condition = super().condition()
        except QueryError:
            self._expect_term()
            raise
        if self._is_at_end():
            self._expect_term()
        return condition

    def _expect_term(self) -> None:
        if self.schema.is_open:
            self.is_in_filter = True
        elif self._is_at_end() and self._query.endswith((" ", "(", "-")):
            self._expect_value()

    def _operand_of_formula(self, name_pattern: str) -> Formula:
        if self._is_at_end():
            self._expect_value()
        return super()._operand_of_formula(name_pattern)

    def _expect_value(self) -> None:
        self.name_suffix = ""
        for entry in language_reference.scalars():
            has_arguments = entry.usage != f"{entry.name}()"
            self.words.append(Suggestion(f"{entry.name}(" if has_arguments else f"{entry.usage} ", entry.summary))

    def _keyword_of_stage(self) -> type[Stage] | None:
        """Parse the keyword of a stage. At the end of the text, first suggest all stages."""
        if self._is_at_end():
            for entry in language_reference.table_stages() + language_reference.row_stages():
                quote = '"' if entry.usage.startswith(f'{entry.name} "') else ""
                self.words.append(Suggestion(f"{entry.name} {quote}", entry.summary))
        return super()._keyword_of_stage()

    def _is_at_end(self) -> bool:
        return not self._query[self.position :].strip()


def _names(reading: SplitQuery) -> list[str]:
    """The columns to suggest, without the fields that stages made. The caller ranks those with the stored fields."""
    made = made_fields(reading.schema) if reading.schema.is_open else []
    return [name for name in reading.schema.shown if name not in made]


def _quoted_if_needed(name: str) -> str:
    """Spell a name for a query. `msg` and `level` (RESERVED) stay bare, because in quotes they mean stored fields."""
    is_bare = _BARE_NAME.fullmatch(name) or name in RESERVED
    return name if is_bare else json.dumps(name, ensure_ascii=False)


def _closes_call(before_word: str, reading: SplitQuery, *, has_topics: bool) -> bool:
    """Check whether a name typed after `before_word` would be a function's only argument, so that ")" follows.

    It finds out by appending a name and ")", and parsing the result.
    """
    if not re.search(r"\w\($", before_word):
        return False
    name = "x" if reading.schema.is_open else next(reversed(reading.schema.shown))
    closed = f"{before_word}{_quoted_if_needed(name)})"
    mistake = read_pipeline(closed, has_topics=has_topics).mistake
    # An error at the ")" means that the function needs more arguments.
    return mistake is None or mistake.position != len(closed) - 1
