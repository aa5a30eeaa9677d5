"""Defines which lines a row of Errors stands for, so that its count, its query and its mark all mean the same lines.

A row has a *template*, such as `GET /<*> 500`, and the *keys* of the kinds that were merged into it. It stands for the
kinds that fit its template, minus its *exceptions*: the kinds that fit too, but belong to other rows. A row's query and
a mark that is made from the row both leave these out.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import cached_property

from common.error_tracking import merging_similar_kinds
from common.error_tracking.marks.message_kind_hashes import Wildcards, masked_kind, wildcards_of
from common.query.error_tracking import classify_record
from common.query.reducers.message_templates import Paced


def markable_rows(
    rows: Iterable[merging_similar_kinds.Row], paced: Paced = iter
) -> Iterator[merging_similar_kinds.Row]:
    """Split the rows of the error list where needed, so that ignoring or resolving a row affects all of its lines.

    A row is a template, such as `job <*>`, and the kinds of messages (*keys*) that were merged into it. But ignoring
    `job <*>` does not ignore `job failed`, because "failed" is an alarming word. So `job failed` is moved to a row of
    its own.
    """
    for template, merged_keys in rows:
        if len(merged_keys) == 1:
            yield template, merged_keys
            continue
        template_text = classify_record.spelled(template)
        wildcards = wildcards_of(template_text)
        covered_keys = []
        uncovered_keys = set()
        for key in paced(merged_keys):
            # Ignoring the template covers a key if masking the key at the template's wildcards gives the template.
            if not wildcards or masked_kind(classify_record.spelled(key), wildcards) == template_text:
                covered_keys.append(key)
            else:
                uncovered_keys.add(key)

        if covered_keys:
            yield template, covered_keys
        for key in sorted(uncovered_keys):
            yield key, [key]


class TemplateMatcher:
    """Finds the keys that fit a template. Each key is masked once for all templates that have the same wildcards."""

    def __init__(self, all_keys: Collection[str], paced: Paced = iter) -> None:
        self._paced = paced
        self._all_keys = all_keys
        self._grouping_cache: dict[tuple[str, Wildcards], dict[str, list[str]]] = {}
        self._matching_cache: dict[str, list[str]] = {}

    def keys_matching(self, template: str) -> list[str]:
        """Return the known kinds of messages (*keys*) that fit a template: "user ann left" fits "user <*> left".

        These are the kinds that the filter `@record(kind) = TEMPLATE` finds. Ignoring or resolving the template affects
        no others.
        """
        if template not in self._matching_cache:
            self._matching_cache[template] = self._find_keys(template)
        return self._matching_cache[template]

    @cached_property
    def _keys_by_family(self) -> defaultdict[str, list[str]]:
        keys_by_family = defaultdict[str, list[str]](list)
        for key in self._paced(self._all_keys):
            keys_by_family[merging_similar_kinds.family_of(key)].append(key)
        return keys_by_family

    def _find_keys(self, template: str) -> list[str]:
        kind = classify_record.spelled(template)
        wildcards = wildcards_of(kind)
        if not wildcards:
            return [template]

        # Only keys of the same family, which have the same punctuation or the same HTTP status, can fit.
        family = merging_similar_kinds.family_of(template)
        return self._group_by_template(family, wildcards).get(kind, [])

    def _group_by_template(self, family: str, wildcards: Wildcards) -> dict[str, list[str]]:
        """Group the keys of a family by the template that results if their words at `wildcards` are replaced by `<*>`.

        An example is {"user <*> left": ["user ann left", "user bob left"]}. The result is cached.
        """
        if (family, wildcards) not in self._grouping_cache:
            keys_by_template = defaultdict[str, list[str]](list)
            self._grouping_cache[family, wildcards] = keys_by_template
            for key in self._paced(self._keys_by_family[family]):
                # Mask even an alarming word such as "failed", as a filter does. A mark would keep it.
                template = masked_kind(classify_record.spelled(key), wildcards, keeps_trouble=False)
                keys_by_template[template].append(key)
        return self._grouping_cache[family, wildcards]

    def exclusions(
        self, own_keys: Collection[str], foreign: Iterable[str], template_of: Mapping[str, str]
    ) -> list[str]:
        """Return what a row of the error list must exclude, so that its template selects only the row's own lines.

        `own_keys` are the row's own kinds of messages. The `foreign` ones also fit its template, but belong to other
        rows, and `template_of` gives their templates. For example, the row `GET /<*> 500` may have to exclude
        `GET /cart/<*> 500`. One such template is shorter than all its kinds, so it is used unless it would also exclude
        one of `own_keys`.
        """
        if not foreign:  # as for most of thousands of rows
            return []
        own_key_set = set(own_keys)
        keys_by_template = defaultdict[str, list[str]](list)
        for key in self._paced(foreign):
            keys_by_template[template_of.get(key, key)].append(key)
        exclusions = []
        for template, template_keys in keys_by_template.items():
            spares_own_keys = own_key_set.isdisjoint(self.keys_matching(template))
            exclusions += [template] if spares_own_keys else template_keys
        return sorted(exclusions)
