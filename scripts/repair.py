"""`python -m scripts.repair`: the same as `threefold repair`."""

from functools import partial

from common.runtime import process_setup
from scripts.command_line.admin import repair

__getattr__ = partial(getattr, repair)  # for programs that import the command from here

if __name__ == "__main__":
    process_setup.entry("repair", repair.main)(**process_setup.HELP)
