"""The entry point of the installed command `threefold`."""

from scripts.command_line import serve_with_minimal_imports


def run() -> None:
    """Run the command in `sys.argv`, and exit. The console script calls this through `threefold.program`."""
    serve_with_minimal_imports.serve_if_named()
    from scripts.command_line import program  # noqa: PLC0415 (only if the shortcut does not apply)

    program.run()
