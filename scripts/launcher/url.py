"""`python -m scripts.launcher.url`: prints the URL of the facade of the configuration, for the shell scripts."""

import base64

import click

from common.runtime import process_setup
from scripts.shared.local_server_lookup import configured_facade


@click.command()
@click.option("--certificates", is_flag=True, help="Print its certificates instead, each on a line as base64 of DER.")
def main(certificates: bool) -> None:
    """Print the URL of the server on this machine."""
    url, context = configured_facade()
    if not certificates:
        click.echo(url)
    elif context:
        for der in context.certificates():
            click.echo(base64.b64encode(der))


if __name__ == "__main__":
    process_setup.entry("url", main)()
