"""Decides when new kinds of messages are reported, and merges or drops those that are near-duplicates.

A *form* is the text of a message with its variable parts masked. Forms that differ in a word, such as "removing ftp"
and "removing ssh", are *variants* of one *template*. A *kind* is a template with its forms.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence

from common.alerts.notifications import FLOOD_KINDS
from common.error_tracking.known_kinds import GroupForm, MessageKind
from common.error_tracking.merging_similar_kinds import merged_forms
from common.query.error_tracking.own_words import AFTER_MESSAGE
from common.query.reducers import message_templates
from common.query.values import masking_for_patterns

# New kinds are reported when no further one has come for the first of these times, and at the latest after the second.
GATHER_MS = (2_000, 15_000)
FLOOD_GATHER_MS = (10_000, 120_000)  # These times apply instead if there were more than FLOOD_KINDS within FLOOD_MS.
FLOOD_MS = 300_000
HOLD_MS = 20_000  # A sender whose flood has lasted this long no longer holds up the kinds of the others.
REPORTED_MS = 3_600_000  # For this long, a reported form keeps further variants of it from being reported.
# This many variants of one text are reported. A third shows that a word varies, although Patterns waits for a fourth.
REPORTED_VARIANTS = 2
STEM_WORDS = 2  # variants with different punctuation must have so many words in common


class RecentReports:
    """The kinds that were reported a short while ago, which keep their variants from being reported too."""

    def __init__(self, duration_ms: int) -> None:
        self._kept_ms = min(duration_ms, REPORTED_MS)
        self._reports: list[tuple[int, list[GroupForm]]] = []

    def add(self, kind: MessageKind, now_ms: int) -> None:
        self._reports.append((now_ms, kind.forms[:REPORTED_VARIANTS]))

    def expire(self, now_ms: int) -> None:
        self._reports = [(at_ms, forms) for at_ms, forms in self._reports if now_ms - at_ms < self._kept_ms]

    def due_ms(self, came_ms: Sequence[int], active_ms: int, now_ms: int) -> int:
        """Return when to report the waiting new kinds, which first appeared at the times `came_ms`.

        They wait so that those of one incident go out together: until 2 s have passed without a further one, but at
        most 15 s after the first. `active_ms` is when an import of old records last arrived, which restarts the 2 s
        too. During a flood of new kinds, both periods are longer.
        """
        recent_count = sum(now_ms - at_ms < FLOOD_MS for at_ms, _ in self._reports)
        quiet_ms, longest_ms = FLOOD_GATHER_MS if len(came_ms) + recent_count > FLOOD_KINDS else GATHER_MS
        return min(max(*came_ms, active_ms) + quiet_ms, min(came_ms) + longest_ms)

    def worth_reporting(self, kinds: Sequence[MessageKind]) -> list[MessageKind]:
        """Merge the new kinds that differ in only a word, and drop those whose variants were just reported.

        A kind has one or more *forms*, which are masked message texts. "removing ftp" and "removing ssh" are *variants*
        of one template. If both were just reported, "removing cron" is dropped. But "removing failed" is always
        reported, because its varying word indicates a problem.

        Kinds with several forms are merged already, so only the last step, which drops rewordings, applies to them. The
        result keeps the given order.
        """
        single_forms = {kind.forms[0] for kind in kinds if len(kind.forms) == 1}
        reported_forms = {key for _at_ms, forms in self._reports for key in forms} - single_forms
        index_of = {kind.forms[0]: index for index, kind in enumerate(kinds)}

        # Group the new forms together with the reported ones, so that each template shows how often it was reported.
        result = [kind for kind in kinds if len(kind.forms) > 1]
        for template, variants in _variants(single_forms | reported_forms):
            unreported = sorted(single_forms.intersection(variants), key=index_of.__getitem__)
            reported_count = len(variants) - len(unreported)
            ordinary = []
            for key in unreported:
                if message_templates.adds_trouble(key.form, template):  # its varying word is one such as "failed"
                    result.append(MessageKind(key.form, [key]))
                else:
                    ordinary.append(key)
            if ordinary and reported_count < REPORTED_VARIANTS:
                result.append(MessageKind(template, ordinary))

        result.sort(key=lambda kind: index_of[kind.forms[0]])
        return [*self._without_rewordings(result)]

    def _without_rewordings(self, kinds: Iterable[MessageKind]) -> Iterator[MessageKind]:
        """Yield the kinds, except those whose words are nearly the same as in two earlier reports.

        This catches variants that differ in punctuation, and therefore share no template. Two texts have a fingerprint
        in common if their words differ in at most one harmless word each. The kinds that are yielded count as reports
        too.
        """
        reports = Counter(fingerprint for _, forms in self._reports for fingerprint in _fingerprints(forms[0]))
        for kind in kinds:
            fingerprints = _fingerprints(kind.forms[0])
            if all(reports[fingerprint] < REPORTED_VARIANTS for fingerprint in fingerprints):
                reports.update(fingerprints)
                yield kind


def is_lasting_flood(came_ms: Sequence[int], imported_ms: int) -> bool:
    """Check whether one sender keeps putting off the report of new kinds, so that the others should not wait for it.

    `came_ms` has the times at which its waiting kinds came, and `imported_ms` is when its last import arrived, or 0.
    """
    return len(came_ms) > FLOOD_KINDS and max(*came_ms, imported_ms) - min(came_ms) >= HOLD_MS


def _variants(keys: Iterable[GroupForm]) -> Iterator[tuple[str, Collection[GroupForm]]]:
    """Group forms (masked message texts) that differ in only some words, and yield each template with its forms.

    For example, "removing ftp", "removing ssh" and "removing cron" share a template in which the second word varies.
    Three variants are enough for that, where the Patterns view needs four.
    """
    # Forms are compared only within one scope, which is their group and the signature of their exception, and only if
    # the same share of their words must stay fixed.
    forms_by_scope = defaultdict(list)
    for key in keys:
        forms_by_scope[key.scope, _fixed_share(key.form)].append(key.form)
    for ((group, signature), share), forms in forms_by_scope.items():
        for template, members in merged_forms(forms, fewest=REPORTED_VARIANTS + 1, fixed_share=share):
            yield template, [GroupForm(group, form, signature) for form in members]


def _fixed_share(form: str) -> float:
    """Return the share of a form's words that must be the same in all variants of its template.

    One of two words may vary, as in "removing ftp". But "invalid token" and "invalid date" are different errors.
    """
    is_pair = len(_words(form)) == 2  # noqa: PLR2004
    return 0.5 if is_pair and not message_templates.names_trouble(form) else message_templates.FIXED_SHARE


def _fingerprints(key: GroupForm) -> set[int]:
    """Return hashes of a masked message text, so that nearly equal texts can be found by a hash that they share.

    One hash covers all its words, and each further one leaves out a word. So "removing user ftp" and "removing user
    ssh" share the hash of {"removing", "user"}. A word that indicates a problem, such as "failed", is never left out,
    and at least STEM_WORDS words must remain. Each hash includes `key.scope`, the group and the exception's signature,
    so only texts that agree in those can share one.
    """
    words = set(_words(key.form))
    hash_of_all = hash(key.scope) + sum(map(hash, words))  # a sum, so that leaving out a word is one step
    fingerprints = {hash_of_all} if len(words) >= STEM_WORDS else set()
    if len(words) > STEM_WORDS:
        fingerprints.update(hash_of_all - hash(word) for word in words if not message_templates.names_trouble(word))
    return fingerprints


def _words(form: str) -> list[str]:
    words = masking_for_patterns.split(form.replace(AFTER_MESSAGE, " "))[1::2]
    return [word for word in words if word != masking_for_patterns.VALUE]
