"""`python -m scripts.keys`: the same as `threefold keys`."""

from functools import partial

from common.runtime import process_setup
from scripts.command_line.admin import keys

__getattr__ = partial(getattr, keys)  # for programs that import the command from here

if __name__ == "__main__":
    process_setup.entry("keys", keys.main)(**process_setup.HELP)
