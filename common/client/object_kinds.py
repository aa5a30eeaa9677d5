"""The kinds of objects that the cluster stores; see `common.client.objects`."""

from common.client.objects import ObjectKind
from common.client.stored_rules import StoredRules
from common.protocol import searches
from common.protocol.alert_rules import TOPIC, RuleEntry
from common.security.tokens import TokenEntry
from common.topics import TOKENS_TOPIC

# The evaluator keeps its progress in the same topic, and only it knows which earlier versions it still needs.
RULES = StoredRules(TOPIC, RuleEntry, is_tombstone=lambda entry: entry.rule is None, writers_compact=False)
# A revocation never expires, because a token file may still have its token.
TOKENS = ObjectKind(TOKENS_TOPIC, TokenEntry, is_tombstone=lambda _: False)
SEARCHES = ObjectKind(searches.TOPIC, searches.SearchEntry, is_tombstone=lambda entry: entry.search is None)
