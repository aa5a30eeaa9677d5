"""`python -m scripts.serve`: the same as `threefold serve`."""

from common.runtime import process_setup
from scripts.serve.command import main

if __name__ == "__main__":
    process_setup.entry("serve", main)(**process_setup.HELP)
