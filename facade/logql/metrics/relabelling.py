"""`label_replace`: sets a label of each series from the groups of a regular expression."""

import functools
import re
import sys
from collections import Counter

from common.errors import RequestError
from common.query import tree
from common.query.cost import cost_of
from facade.logql.metrics.vectors import COPY_NUMBER, Labels, Vector, without_copy_number
from facade.logql.source import LogSource
from facade.logql.syntax import LabelReplacement
from facade.offload import offloaded
from facade.scheduler import connection_closed

VALUE_CHARACTERS = 65_536  # limit on a new value, because each nested call could multiply its length
LABEL_BYTES = 100  # for each label in the set of a changed series

_REFERENCE = re.compile(r"\$(?:\$|\{(\w+)\}|(\w+))")  # as in the templates of Go's regular expressions


class Relabeller:
    """Applies `label_replace` to one vector after another. The constructor and `apply` raise RequestError."""

    def __init__(self, query: LabelReplacement, source: LogSource) -> None:
        self._query, self._source = query, source
        whole = f"^(?:{query.expression})$"
        try:
            self._cost = cost_of(tree.Regex(query.source, whole))
            self._expression = tree.compiled(whole, captures=True)
        except ValueError as error:
            raise RequestError(
                f"the regular expression {query.expression[:100]!r} of label_replace is not valid: {error}. "
                'One looks like "(.*):.*"'
            ) from error
        self._relabelled = functools.cache(self._relabel)
        self._value_for = functools.cache(self._compute_value)

    def apply(self, vector: Vector) -> Vector:
        results, copies = Vector(), Counter[Labels]()
        for old_labels, value in self._source.paced(vector.items()):
            labels = self._relabelled(old_labels)
            if labels in results:
                copies[labels] += 1
                labels |= {(COPY_NUMBER, str(copies[labels]))}
            results[labels] = value
        return results

    def _relabel(self, labels: Labels) -> Labels:
        values = dict(without_copy_number(labels))
        new_value = self._value_for(values.get(self._query.source, ""))
        if new_value is not None:
            values[self._query.label] = new_value
            values = {name: value for name, value in values.items() if value}
        self._source.memory.add(LABEL_BYTES * len(values))
        return frozenset(values.items())

    def _compute_value(self, text: str) -> str | None:
        """The new value for a value of the source label; None if the expression does not match it."""
        search = functools.partial(self._expression.search, text)
        match = offloaded(self._source.scheduler, self._cost * len(text), search, connection_closed.get())
        if not match:
            return None
        groups = {str(number): group for number, group in enumerate((match.group(), *match.groups()))}
        groups = match.groupdict() | groups
        characters = 0

        def filled(reference: re.Match[str]) -> str:
            nonlocal characters
            name = reference[1] or reference[2]
            group = (groups.get(name) or "") if name else "$"
            characters += len(group)
            if characters > VALUE_CHARACTERS:
                raise RequestError(f"label_replace makes a value of over {VALUE_CHARACTERS:,} characters")
            return group

        value = _REFERENCE.sub(filled, self._query.template)
        self._source.memory.add(sys.getsizeof(value))
        return value
