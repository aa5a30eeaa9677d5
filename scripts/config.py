"""`python -m scripts.config`: the same as `threefold config`."""

from functools import partial

from common.runtime import process_setup
from scripts.command_line.admin import config

__getattr__ = partial(getattr, config)  # for programs that import the command from here

if __name__ == "__main__":
    process_setup.entry("config", config.main)(**process_setup.HELP)
