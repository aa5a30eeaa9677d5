"""Implements LogQL's `label_replace`, which sets a label of each series from the groups of a regular expression.

For example, `label_replace(..., "host", "$1", "address", "(.*):.*")` adds `host="web"` beside `address="web:80"`.
"""

import functools
import re
import sys
from collections import Counter

from common.errors import RequestError
from common.query.conditions import condition_tree
from common.query.conditions.search_cost_limits import cost_of
from facade.greenlet_scheduler import connection_closed
from facade.loki.logql.metric_syntax_tree import LabelReplacement
from facade.loki.logql.metrics.vector_aggregations import COPY_NUMBER, Labels, Vector, without_copy_number
from facade.loki.logql.node_access import LogSource
from facade.regex_thread import offloaded

VALUE_CHARACTERS = 65_536  # A new value has at most this length, because each nested call could multiply it.
LABEL_BYTES = 100  # Each label of a changed series takes this much memory.

_REFERENCE = re.compile(r"\$(?:\$|\{(?P<braced>\w+)\}|(?P<bare>\w+))")  # $$, ${name} or $name, as in Go


class Relabeller:
    """Applies `label_replace` to one vector after another. The constructor and `apply` raise RequestError."""

    def __init__(self, query: LabelReplacement, source: LogSource) -> None:
        """Compile the regular expression, which must match the whole value of the source label."""
        self._query = query
        self._source = source
        whole = f"^(?:{query.expression})$"
        try:
            self._cost = cost_of(condition_tree.Regex(query.source, whole))
            self._expression = condition_tree.compiled(whole, captures=True)
        except ValueError as error:
            raise RequestError(
                f"the regular expression {query.expression[:100]!r} of label_replace is not valid: {error}. "
                'A valid one looks like "(.*):.*"'
            ) from error

        # The same series come again at each point in time, so their results are cached.
        self._relabelled = functools.cache(self._relabel)
        self._value_for = functools.cache(self._compute_value)

    def apply(self, vector: Vector) -> Vector:
        """Return a vector (the value of each series, by its labels) with the labels of each series replaced.

        Several series may end up with the same labels. All but the first then get the hidden label COPY_NUMBER, so that
        none is lost before an enclosing aggregation merges them.
        """
        results = Vector()
        copies = Counter[Labels]()
        for old_labels, value in self._source.paced(vector.items()):
            labels = self._relabelled(old_labels)
            if labels in results:
                copies[labels] += 1
                labels |= {(COPY_NUMBER, str(copies[labels]))}
            results[labels] = value
        return results

    def _relabel(self, labels: Labels) -> Labels:
        """Return the labels of one series after the replacement.

        If the expression matches, empty labels are removed.
        """
        values = dict(without_copy_number(labels))
        new_value = self._value_for(values.get(self._query.source, ""))
        if new_value is not None:
            values[self._query.label] = new_value
            values = {name: value for name, value in values.items() if value}
        self._source.memory.add(LABEL_BYTES * len(values))
        return frozenset(values.items())

    def _compute_value(self, text: str) -> str | None:
        """Match the expression against a value of the source label, and fill the template with its groups.

        Return None if the expression does not match.
        """
        search = functools.partial(self._expression.search, text)
        match = offloaded(self._source.scheduler, self._cost * len(text), search, connection_closed.get())
        if not match:
            return None
        # The template refers to a group by its name or by its number. 0 is the whole match.
        groups = {str(number): group for number, group in enumerate((match.group(), *match.groups()))}
        groups = match.groupdict() | groups
        characters = 0

        def filled(reference: re.Match[str]) -> str:
            """Return the text for one `$name` in the template, and enforce the limit on the value's length."""
            nonlocal characters
            name = reference["braced"] or reference["bare"]
            group = "$"  # `$$` names no group, and stands for the sign itself.
            if name:
                group = groups.get(name) or ""
            characters += len(group)
            if characters > VALUE_CHARACTERS:
                raise RequestError(f"label_replace produces a value of over {VALUE_CHARACTERS:,} characters")
            return group

        value = _REFERENCE.sub(filled, self._query.template)
        self._source.memory.add(sys.getsizeof(value))
        return value
