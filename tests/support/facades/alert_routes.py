"""Calls the routes of alert rules, and builds rules for them."""

from common.alerts.rule_encoding import RULES
from common.security.tokens import Scope, Token, Tokens, digest_of
from common.telemetry.metrics import Timing
from facade.alerts import validation
from facade.alerts.schema import AlertRequest
from facade.auth.access import Access
from facade.client import replicated_objects
from scripts.command_line.admin import tokens
from tests.support.alert_api import DESTINATIONS, ScriptedEvaluator
from tests.support.facade import MemorySystem


class Api:
    """A facade in memory with the tokens `root`, `auditor` and `reader`; a call sends a request below /v1/alerts."""

    def __init__(self, folder):
        made = [
            Token("root", (Scope.ADMIN,), digest_of("root"), None),
            Token("auditor", (Scope.EDIT,), digest_of("auditor"), ("audit",)),
            Token("reader", (Scope.READ,), digest_of("reader"), None),
        ]
        tokens.write(folder / "tokens.toml", made)
        self.system = MemorySystem()
        self.evaluator = ScriptedEvaluator(self.system)
        self.access = Access(Tokens(folder / "tokens.toml"))
        self.http = self.system.http(access=self.access, topics=("audit", "payroll"), destinations=DESTINATIONS)

    def __call__(self, method, path="", body=None, user="root"):
        """The response."""
        headers = {"Authorization": f"Bearer {user}"}
        return self.http.simulate_request(method, f"/v1/alerts{path}", json=body, headers=headers)

    def entries(self):
        """The last entry of each name."""
        return replicated_objects.read(self.system.client, RULES, Timing())


def rule(topics=None, **members):
    body = AlertRequest(**{"query": "failed", "notify": "ops"} | members)
    return validation.rule("r", body, topics, has_topics=True)
