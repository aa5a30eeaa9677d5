"""Imports a supplier's stock list."""

import sys
from pathlib import Path

import sentry_sdk


def count_rows(name):
    return len(Path("uploads", name).read_text().splitlines())


sentry_sdk.init()
sys.stdout.write(f"{count_rows(sys.argv[1])} rows\n")
