"""`python -m scripts.cluster`: the same as `threefold cluster`."""

from functools import partial

from common.runtime import process_setup
from scripts.command_line.admin import cluster

__getattr__ = partial(getattr, cluster)  # for programs that import the command from here

if __name__ == "__main__":
    process_setup.entry("cluster", cluster.main)(**process_setup.HELP)
