"""`python -m scripts.cluster`: the same as `threefold cluster`."""

from common.runtime import process_setup
from scripts.command_line.admin import cluster

if __name__ == "__main__":
    process_setup.entry("cluster", cluster.main)(**process_setup.HELP)
