"""Defines which lines a row of Errors stands for, so that its count, its query and its mark all mean the same lines.

A row has a *template*, such as `GET /<*> 500`, and the *keys* of the kinds that were merged into it. It stands for the
kinds that fit its template, minus its *exceptions*: the kinds that fit too, but belong to other rows. A row's query and
a mark that is made from the row both leave these out.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping

from common.analysis.error_marks.message_kind_hashes import Wildcards, masked_kind, wildcards_of
from common.query.message_kinds import classify_record, merging_similar_kinds
from common.query.reducers.message_templates import Paced


def markable_rows(
    rows: Iterable[merging_similar_kinds.Row], paced: Paced = iter
) -> Iterator[merging_similar_kinds.Row]:
    """Split the rows of a list of errors so that a mark (ignore or resolve) on a row covers all of its kinds.

    A row is a template with the keys of the kinds that were merged into it. A mark on `job <*>` does not cover `job
    failed`, because an alarming word makes a different kind. Each such key gets a row of its own.
    """
    for template, members in rows:
        kind = classify_record.spelled(template)
        wildcards = wildcards_of(kind) if len(members) > 1 else ()
        # A mark covers a key if masking the key at the template's wildcards gives the template.
        uncovered = {
            key for key in paced(members) if wildcards and masked_kind(classify_record.spelled(key), wildcards) != kind
        }
        # The template keeps its row only if it still covers a key.
        if len(uncovered) < len(members):
            yield template, [key for key in members if key not in uncovered]
        yield from ((key, [key]) for key in sorted(uncovered))


class FittingKeys:
    """Finds the keys that fit a template. Each key is masked once for all templates that have the same wildcards."""

    def __init__(self, all_keys: Iterable[str], paced: Paced = iter) -> None:
        self._paced = paced
        self._families = defaultdict[str, list[str]](list)
        for key in paced(all_keys):
            self._families[merging_similar_kinds.family_of(key)].append(key)
        self._by_template: dict[tuple[str, Wildcards], dict[str, list[str]]] = {}

    def of(self, template: str) -> list[str]:
        """Return the keys that the filter `@record(kind) = TEMPLATE` finds.

        For "user <*> left", one is "user ann left". They include all keys that a mark on the template covers.
        """
        kind = classify_record.spelled(template)
        wildcards = wildcards_of(kind)
        if not wildcards:
            return [template]

        # Only keys of the template's family can fit. Mask them all at these wildcard positions, group them by the
        # result, and keep that for further templates with the same positions.
        family = merging_similar_kinds.family_of(template)
        if (family, wildcards) not in self._by_template:
            groups = self._by_template[family, wildcards] = defaultdict(list)
            for key in self._paced(self._families[family]):
                groups[masked_kind(classify_record.spelled(key), wildcards, keeps_trouble=False)].append(key)
        return self._by_template[family, wildcards].get(kind, [])

    def exceptions(self, members: Collection[str], others: Iterable[str], template_of: Mapping[str, str]) -> list[str]:
        """Return a short list of templates and keys that excludes the kinds `others` from a row's query or mark.

        The row has the keys `members`. `others` fit its template too, but belong to other rows, whose templates are in
        `template_of`. Naming such a template is shorter than naming its keys, but is possible only if it would exclude
        none of the members.
        """
        member_keys = set(members)
        keys_by_template = defaultdict[str, list[str]](list)
        for key in self._paced(others):
            keys_by_template[template_of.get(key, key)].append(key)
        exceptions = []
        for template, its_keys in keys_by_template.items():
            spares_all_members = member_keys.isdisjoint(self.of(template))
            exceptions += [template] if spares_all_members else its_keys
        return sorted(exceptions)
