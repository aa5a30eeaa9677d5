"""`threefold` of an installation, or `python -m scripts.console`: another name of scripts.cli."""

from scripts import shortcut


def run() -> None:
    """Run the command in `sys.argv`, and exit. The console script calls this through `threefold.program`."""
    shortcut.serve_if_named()
    from scripts import cli  # noqa: PLC0415 (only if the shortcut does not apply)

    cli.run()


if __name__ == "__main__":
    run()
