"""Runs `threefold serve` without importing the other commands, which would occupy 7 MB for as long as a host runs."""

import importlib
import os
import sys
from pathlib import Path

from common.runtime import fast_startup


def serve_if_named() -> None:
    """Prepare the imports of `threefold`. If its first argument is `serve`, run that command and exit."""
    fast_startup.stop_early_as_init()
    if Path(__file__).stat().st_uid not in (0, os.geteuid()):  # as for `sudo scripts/threefold` in a user's checkout
        from scripts.client import bytecode  # noqa: PLC0415 (a host does not need the client)

        bytecode.keep_out_of_users_installation()
    fast_startup.speed_up_imports()
    if sys.argv[1:2] != ["serve"]:
        return
    from common.runtime import process_setup  # noqa: PLC0415 (after `speed_up_imports`)

    del sys.argv[1]
    process_setup.entry("threefold", importlib.import_module("scripts.serve").main)(
        prog_name="threefold serve", **process_setup.HELP
    )
