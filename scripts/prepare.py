"""`python -m scripts.prepare`: prepares Java and Hazelcast ahead of the first start."""

from functools import partial

from common.runtime import process_setup
from scripts.launcher import prepare_java

__getattr__ = partial(getattr, prepare_java)  # for programs that import the command from here

if __name__ == "__main__":
    # All users of an image share the cache.
    process_setup.entry("prepare", prepare_java.main, umask=process_setup.SHARED_UMASK)(**process_setup.HELP)
