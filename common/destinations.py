"""Earlier name of `common.alerts.destinations`. A kind that was written by the manual imports these modules from it."""

import importlib
import sys

from common.alerts import destinations

for _name in (
    "access",
    "attempts",
    "catalog",
    "content",
    "links",
    "pagers",
    "rendering",
    "service",
    "settings",
    "urls",
):
    sys.modules[f"{__name__}.{_name}"] = importlib.import_module(f"{destinations.__name__}.{_name}")
sys.modules[__name__] = destinations
