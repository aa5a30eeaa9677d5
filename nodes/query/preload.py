"""Importing this module loads all that a query needs, which would otherwise delay the first one after a start."""

import importlib

from nodes.query import shortcuts

for _module in (
    "nodes.query.scan.loop",
    "nodes.query.scan.table_query_steps",
    "nodes.storage.log.dividing_scans",
    "pyarrow.acero",  # Arrow imports it for the first count.
):
    importlib.import_module(_module)
shortcuts.load()
