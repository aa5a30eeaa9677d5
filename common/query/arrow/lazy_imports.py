"""Stand-ins for pyarrow and for the modules that need it, each of which is imported only when it is first used.

Facades and commands import every stage and function in order to parse queries. They never compute on columns, and
pyarrow would add 0.2 s and 50 MB to each of them.
"""

import importlib
from typing import TYPE_CHECKING, Any

__all__ = ["ArrowTable", "Column", "columns", "pa", "pc", "quantities", "strings", "unwrapping"]

Column = Any  # a pyarrow.Array
ArrowTable = Any  # a pyarrow.Table


class _LazyModule:
    def __init__(self, name: str) -> None:
        self._name = name

    def __getattr__(self, attribute: str) -> Any:
        return getattr(importlib.import_module(self._name), attribute)


if TYPE_CHECKING:
    import pyarrow as pa
    import pyarrow.compute as pc

    from common.query.arrow import columns, strings
    from common.query.arrow import number_and_unit_parsing as quantities
    from common.query.arrow import unwrap_inner_messages as unwrapping
else:
    pa = _LazyModule("pyarrow")
    pc = _LazyModule("pyarrow.compute")
    columns = _LazyModule("common.query.arrow.columns")
    quantities = _LazyModule("common.query.arrow.number_and_unit_parsing")
    strings = _LazyModule("common.query.arrow.strings")
    unwrapping = _LazyModule("common.query.arrow.unwrap_inner_messages")
