"""The facade is Threefold's HTTP server. It translates HTTP requests into calls to the registries and nodes.

DESIGN.md in this folder gives an overview.
"""

from common.runtime import fast_startup

fast_startup.speed_up_imports()
