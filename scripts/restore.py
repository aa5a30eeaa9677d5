"""`python -m scripts.restore`: the same as `threefold restore`."""

from functools import partial

from common.runtime import process_setup
from scripts.command_line.admin import restore

__getattr__ = partial(getattr, restore)  # for programs that import the command from here

if __name__ == "__main__":
    process_setup.entry("restore", restore.main)(**process_setup.HELP)
