"""`threefold mcp` starts the Model Context Protocol server of `scripts.mcp_server`, for coding agents."""

import click

from common.extras import install_hint
from scripts.command_line.commands.shared_options import Terminal
from scripts.shared.client_calls import ApiError

RETRY_S = 3.0  # outlasts a failover, yet tells the agent soon that the cluster is down


@click.command(short_help="Let a coding agent read the log.")
@click.pass_obj
def mcp(terminal: Terminal, /) -> None:
    """Run a read-only Model Context Protocol server on stdin and stdout.

    A coding agent starts this command itself, with FACADE_URL and FACADE_TOKEN in its environment.
    """
    try:
        from scripts.mcp_server.server import LogServer  # noqa: PLC0415 (optional, and slow to import)
    except ImportError as error:
        raise ApiError(f"this command needs the `mcp` extra ({error}): {install_hint('mcp')}") from error
    LogServer(terminal.client(RETRY_S)).run("stdio")
