"""The earlier name of parts of `nodes.storage.recovery`. The product does not import this."""

from functools import partial

from nodes.storage import legacy_name_lookup

__all__ = list(legacy_name_lookup.MOVED[__name__])
__getattr__ = partial(legacy_name_lookup.resolve, __name__)
