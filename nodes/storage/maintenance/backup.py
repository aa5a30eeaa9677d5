"""The earlier name of parts of `nodes.storage.recovery`. The product does not import this."""

from functools import partial

from nodes.storage import moved

__all__ = list(moved.MOVED[__name__])
__getattr__ = partial(moved.resolve, __name__)
