"""The journal of a logging node: its records on disk.

Queries read through `read_snapshot`, `arrow_batch_exports` and `search_index_exports`. The core knows only `interface`
and `value_types`. The node's assembly and operators use `journal`, `archive` and `recovery`. All other modules are
private; see DESIGN.md.
"""

import os

# Arrow's own allocator keeps what each thread has freed. It needs up to 200 MB more in a node, and is no faster.
os.environ.setdefault("ARROW_DEFAULT_MEMORY_POOL", "system")
