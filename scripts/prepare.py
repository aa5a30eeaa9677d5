"""`python -m scripts.prepare`: prepares Java and Hazelcast ahead of the first start."""

from common.runtime import process_setup
from scripts.launcher import prepare_java

if __name__ == "__main__":
    # All users of an image share the cache.
    process_setup.entry("prepare", prepare_java.main, umask=process_setup.SHARED_UMASK)(**process_setup.HELP)
