"""`python -m scripts.export`: the same as `threefold export`."""

from functools import partial

from common.runtime import process_setup
from scripts.command_line.admin import export

__getattr__ = partial(getattr, export)  # for programs that import the command from here

if __name__ == "__main__":
    process_setup.entry("export", export.main)(**process_setup.HELP)
