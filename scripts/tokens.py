"""`python -m scripts.tokens`: the same as `threefold tokens`."""

from functools import partial

from common.runtime import process_setup
from scripts.command_line.admin import tokens

__getattr__ = partial(getattr, tokens)  # for programs that import the command from here

if __name__ == "__main__":
    process_setup.entry("tokens", tokens.main)(**process_setup.HELP)
