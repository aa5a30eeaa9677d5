"""Recognises the errors that a rule knew by their text, as one without `per_kind` did up to release 0.10.0.

Such a rule learns its kinds from the log after the upgrade. But if retention has removed the lines of an error, only
the digest of its text is left.
"""

from common.alerts.rules import Group, Rule
from common.error_tracking.known_kinds import GroupForm
from common.protocol.log_message import Message
from common.query.conditions.message_matching import DecodedMessage
from common.query.error_tracking import exception_dimensions
from common.query.values import masking_for_patterns
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.error_tracking.seen_message_kinds import KindMemory


async def lost_text_of(
    tables: Tables, rule: Rule, known: KindMemory, group: Group, example: Message, *, time_ms: int
) -> GroupForm | None:
    """Return the form under which the rule knew a message at `time_ms`, if the log has lost that form's last line.

    Several kinds may have the same text, so the caller lets only one of them pass as known.
    """
    message = DecodedMessage(example.msg, example.fields)
    features = exception_dimensions.features_of(example.msg, message.fields)
    text = exception_dimensions.kind_text(message.form, masking_for_patterns.form_of(features.cause), features)
    form = GroupForm.of((*group, text))

    last_ms = known.digest_time_ms(form)
    is_recent = last_ms > max(time_ms - rule.new_ms, 0)
    if is_recent and not await tables.has_match(rule, rule.search, (last_ms, last_ms + 1)):
        return form
    return None
