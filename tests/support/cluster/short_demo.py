"""`python -m scripts.demo` with a tenth of its posts."""

from common.runtime import process_setup
from scripts import demo

if __name__ == "__main__":
    demo.BEFORE_KILL //= 10
    demo.AFTER_KILL //= 10
    process_setup.entry("demo", demo.main)()
