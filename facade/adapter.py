"""Defines `Adapter`, which is all that the facade knows of another product's protocol.

An adapter is a folder of `facade` whose `routes.py` defines `ADAPTER`. Only `facade.feature_wiring` imports it.
"""

from dataclasses import dataclass

from facade.api.handler_dependencies import AdapterState
from facade.api.route_types import Routes
from facade.ingest.protocol_steps import ORDINARY_STEPS, ProtocolSteps


@dataclass(frozen=True)
class Adapter:
    """One protocol.

    Attributes:
        routes: they also declare their authentication, cross-origin rule, priority and limits.
        state: each facade creates one object of each of these classes, which handlers get from `Services.state`.
        steps: if it stores notes with its messages, an import needs its steps to mask these.
    """

    routes: Routes
    state: tuple[type[AdapterState], ...] = ()
    steps: ProtocolSteps = ORDINARY_STEPS
