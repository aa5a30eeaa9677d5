"""`python -m scripts.import < messages.ndjson`: stores an export in a cluster; see scripts.export."""

from common.runtime import process_setup
from scripts.command_line.admin.export import import_command as main

if __name__ == "__main__":
    process_setup.entry("import", main)(**process_setup.HELP)
