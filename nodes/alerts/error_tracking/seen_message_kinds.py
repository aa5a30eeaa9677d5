"""Remembers which messages a rule for new kinds has already seen, across restarts and upgrades.

A *form* is the text of a message with its variable parts masked, such as `user <#> not found`. The known forms are read
from the log whenever the condition starts. The stored state adds only their digests (hashes), because the log cannot
tell what retention has removed, nor whether a late record arrived before the stored position. If the state has the
digests of all forms, they alone decide which ones have occurred, and the log only supplies their texts.

An upgrade may change the form of a known error. So after an upgrade, the log decides too: each form that it has up to
the stored position is known. An error whose form has changed, and whose lines are all gone, is reported once more.

An edit of the rule may subdivide its groups, as from services to services and environments. The log tells to which of
the new groups a known form belongs. If the log has lost that form, nothing does, so it counts as known in all of them.
"""

import heapq
from functools import partial
from operator import itemgetter

import re2

from common import fair_shares
from common.alerts.rules import Group, enclosing_groups
from common.alerts.senders import sender_of
from common.error_tracking.known_kinds import FormRow, GroupForm, KnownKinds
from common.protocol.log_message import Message
from common.query.conditions.message_matching import DecodedMessage
from common.query.error_tracking import classify_record
from common.topics import BUILT_IN_MASK
from nodes.alerts.conditions.state import MatchRange, digest

STORED_DIGESTS = 2_000  # limit on the digests in a state, which is stored every minute
STORED_SENDERS = 100  # limit on the senders that a state lists as crowded out

_Occurrence = tuple[str | GroupForm, int]  # a form or its digest, and the time of its last message
_SECRET_WORD = "themaskedsecret"  # noqa: S105 (It marks the place of a mask in a form, because no step replaces it.)


class KindMemory(KnownKinds):
    """The known forms, together with the digests that the previous evaluator stored, and when each last occurred."""

    def __init__(
        self, duration_ms: int, digests: dict[str, int], *, has_all_digests: bool, by: tuple[str, ...] = ()
    ) -> None:
        """Start with what the previous evaluator stored: the process that ran this rule before a restart or failover.

        Args:
            duration_ms: how long a form stays known after its last message. A *form* is a message's text with its
                variable parts masked, such as `user <#> not found`.
            digests: maps the hash of each stored form to the time of its last message.
            has_all_digests: true if two conditions hold. No known form was left out of `digests`, and this same
                release computed them, since another one may mask texts differently.
            by: the dimensions of the rule, which tell the sender of a form.
        """
        super().__init__(duration_ms, partial(sender_of, by))
        self.has_all_digests = has_all_digests

        # Like `digests`, but from before the rule was edited. `learn` removes those whose forms the log still has.
        self.before_edit_ms: dict[str, int] = {}
        # The caller sets this once it knows enough of the log's history. From then on, the digests that remain in
        # `before_edit_ms` stand for forms that the log has lost, and `recognise` accepts them as known.
        self.trusts_before_edit = False
        self._unmatched_digests = dict(digests)  # The stored digests whose forms have not been seen again yet.

    def recognise(self, key: GroupForm) -> None:
        """Look a form up among the stored digests, and if it is there, add it to the known forms.

        The stored state has only the digest of each form, with the time of its last message. So a form that the rule
        knew before a restart or an edit can be added only once its text turns up again.
        """
        if whole := key.without_words:
            self.recognise(whole)
        # The digests from before an edit count only once the history has been read, because the log knows better.
        if self.trusts_before_edit:
            for old_digest in self._digests_before_edit(key):
                self.add(key, self.before_edit_ms[old_digest])
        if self._unmatched_digests and (last_ms := self.take_digest(key)):
            self.add(key, last_ms)

    def digest_time_ms(self, key: GroupForm) -> int:
        """Return the time of a form's last message according to the stored digests, or 0."""
        return self._unmatched_digests.get(digest(key), 0)

    def take_digest(self, key: GroupForm) -> int:
        """Remove the stored digest of a form. Returns the time of its last message, or 0 if there is no such digest."""
        return self._unmatched_digests.pop(digest(key), 0)

    def knew_before_masking(self, group: Group, example: Message, time_ms: int) -> bool:
        """Check whether a message with a masked secret was already known from before `mask_secrets` was on.

        The rule may know the text `password=letmein failed`. Once the password is masked, the same message looks new.
        So this builds a regular expression with a wildcard for each mask, and tries it on the known texts (*forms*).
        """
        if BUILT_IN_MASK not in example.msg + example.fields:
            return False

        # Put a placeholder word where each secret was, and split the message's form at those words.
        text = example.msg.replace(BUILT_IN_MASK, _SECRET_WORD)
        fields = example.fields.replace(BUILT_IN_MASK, _SECRET_WORD)
        key = form_of(group, text, fields)
        prefix, *texts_after_secrets = key.form.split(_SECRET_WORD)
        if not texts_after_secrets:
            return False

        # For example, `password=SECRET failed` becomes `password=[^ ]+ failed`.
        pattern = re2.escape(prefix)
        for text_after in texts_after_secrets:
            is_quoted = text_after.startswith(("'", '"', "<"))  # Only then can the secret have been several words.
            wildcard = ".+" if is_quoted else "[^ ]+"
            pattern += wildcard + re2.escape(text_after)
        expression = re2.compile(pattern)

        # `last_ms` has all known forms. The same scope means the same group and the same exception, if any.
        similar = (known for known in self.last_ms if known.scope == key.scope and known.form.startswith(prefix))
        return any(self.has(known, time_ms) and expression.fullmatch(known.form) for known in similar)

    def learn(self, row: FormRow, arrived: MatchRange | None) -> None:
        """Add a form that a query has found in the log's history to the known forms.

        Args:
            row: the form, with the number and the time range of its messages in the history.
            arrived: the form's messages that have only just arrived, if any. The history is selected by timestamp, so
                `row` may include them. They are new, and must not make their own form known.
        """
        # A digest from before an edit counts for all of the rule's new groups. Drop it if the log still has a message
        # from that time, because the log then tells exactly in which groups the form has occurred.
        for old_digest in self._digests_before_edit(row.key):
            if row.first_ms <= self.before_edit_ms[old_digest]:
                del self.before_edit_ms[old_digest]
        self.recognise(row.key)

        # If the previous evaluator has stored the digests of all its forms, those alone decide what is known.
        if self.has_all_digests:
            return

        if not arrived or row.last_ms < arrived.from_ms:  # The row has only earlier messages.
            self.add(row.key, row.last_ms)
            return
        has_earlier_messages = row.first_ms < arrived.from_ms or row.messages > arrived.messages
        if has_earlier_messages:
            self.add(row.key, row.first_ms)  # Its last message may be one of the new ones, so use the first.

    def expire(self, before_ms: int) -> None:
        """Forget the forms and the digests whose last message is older than `before_ms`."""
        super().expire(before_ms)
        self._unmatched_digests = {
            key: last_ms for key, last_ms in self._unmatched_digests.items() if last_ms >= before_ms
        }
        self.before_edit_ms = {key: last_ms for key, last_ms in self.before_edit_ms.items() if last_ms >= before_ms}

    def inherit_digests(self, earlier: "KindMemory", *, only_missing_from_log: bool) -> None:
        """Take over the digests (hashes) of the messages that `earlier`, the rule's memory before an edit, knew.

        Beyond STORED_DIGESTS, the oldest are kept, because retention removes their messages from the log first.

        `only_missing_from_log` is for an edit that narrows the query. What the log still has is then learnt from it
        again, because some of that may never have matched the narrower query.
        """
        carried_over = earlier._unmatched_digests if only_missing_from_log else earlier.digests()
        last_ms_by_digest = earlier.before_edit_ms | carried_over
        self.before_edit_ms = dict(heapq.nsmallest(STORED_DIGESTS, last_ms_by_digest.items(), key=itemgetter(1)))

    @property
    def fits_in_state(self) -> bool:
        return len(self._unmatched_digests) + len(self.last_ms) <= STORED_DIGESTS

    def digests(self) -> dict[str, int]:
        """Return what the next evaluator needs: a hash of each known masked text, with the time of its last message.

        Beyond STORED_DIGESTS hashes, the largest sender gives way. Its oldest are kept, because retention removes their
        messages from the log first. The hashes whose forms have not been seen again count as one sender.
        """
        kept, _ = self._divide_for_state()
        return {key if isinstance(key, str) else digest(key): last_ms for key, last_ms in kept}

    def wordless_digests(self) -> dict[str, int]:
        """Like `digests`, for the known exceptions with a program's own words, but without those words."""
        return {digest(whole): self.last_ms[latest] for whole, latest in self._latest_words.items()}

    def crowded_out(self) -> tuple[str, ...]:
        """Return a hash of each sender that has forms missing from `digests()`, or () if there are too many senders."""
        _, surplus = self._divide_for_state()
        senders = {self._sender_of(key.group) for key, _ in surplus if not isinstance(key, str)}
        return tuple(sorted(map(digest, senders))) if len(senders) <= STORED_SENDERS else ()

    def _divide_for_state(self) -> tuple[list[_Occurrence], list[_Occurrence]]:
        occurrences: list[_Occurrence] = [*self._unmatched_digests.items(), *self.last_ms.items()]
        return fair_shares.within_limit(
            sorted(occurrences, key=itemgetter(1)),
            STORED_DIGESTS,
            lambda occurrence: None if isinstance(occurrence[0], str) else self._sender_of(occurrence[0].group),
        )

    def _digests_before_edit(self, form: GroupForm) -> list[str]:
        """Return the digests (hashes) under which the rule knew this form before an edit.

        The edit may have added fields to `by`. So a form of the group ("cart", "prod") is also looked up under
        ("cart",) and ().
        """
        if not self.before_edit_ms:
            return []
        digests = (digest(form._replace(group=group)) for group in enclosing_groups(form.group))
        return [old_digest for old_digest in digests if old_digest in self.before_edit_ms]


def form_of(group: Group, text: str, encoded_fields: str) -> GroupForm:
    """Return the form of a message in a group, as the logging nodes compute it."""
    return GroupForm.of((*group, classify_record.key_of(text, DecodedMessage(text, encoded_fields).fields)))
