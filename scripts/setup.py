"""`python -m scripts.setup`: the same as `threefold setup`."""

from functools import partial

from common.runtime import process_setup
from scripts.installer.host import setup_command

__getattr__ = partial(getattr, setup_command)  # for programs that import the command from here

if __name__ == "__main__":
    process_setup.entry("setup", setup_command.main)(**process_setup.HELP)
