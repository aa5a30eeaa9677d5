"""`python -m scripts.backup`: the same as `threefold backup`."""

from functools import partial

from common.runtime import process_setup
from scripts.command_line.admin import backup

__getattr__ = partial(getattr, backup)  # for programs that import the command from here

if __name__ == "__main__":
    process_setup.entry("backup", backup.main)(**process_setup.HELP)
