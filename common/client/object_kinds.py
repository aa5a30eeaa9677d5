"""The kinds of objects that the cluster stores; see `common.client.objects`."""

from common.client.objects import ObjectKind
from common.protocol.alert_rules import TOPIC, RuleEntry

# The evaluator keeps its progress in the same topic, and only it knows which earlier versions it still needs.
RULES = ObjectKind(TOPIC, RuleEntry, is_tombstone=lambda entry: entry.rule is None, writers_compact=False)
