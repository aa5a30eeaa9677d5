"""The dependencies of the handlers of alert rules."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from common.alerts.rules import Rule
from facade.query.advisor.findings import Findings
from facade.query.handler_dependencies import QueryServices


@dataclass(frozen=True, kw_only=True)
class AlertServices(QueryServices):
    """The services of alert rules.

    Attributes:
        destinations: the kinds of the configured destinations, by name.
        rule_advice: when each rule was last checked for mistakes, by the monotonic clock, and the result.
    """

    destinations: Mapping[str, str]
    rule_advice: dict[Rule, tuple[float, Findings]] = field(default_factory=dict)
