"""`python -m scripts.cli`: the same as `threefold`."""

# ruff: noqa: E402
from common.runtime import fast_startup
from scripts.command_line import serve_with_minimal_imports

if __name__ == "__main__":
    serve_with_minimal_imports.serve_if_named()
fast_startup.speed_up_imports()

from scripts.command_line import program

if __name__ == "__main__":
    program.run()
