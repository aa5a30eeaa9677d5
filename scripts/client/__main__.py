"""The command `threefold` of an installation without the server. It has only `collect`."""

import argparse
import os
import sys
from collections.abc import Sequence

from .client import Client, connection_of
from .collector.options import HELP, OPTIONS
from .collector.plan import plan_of
from .collector.run import collect
from .errors import Error


def main(arguments: Sequence[str] | None = None) -> int:
    """Run a command line, and return its exit code."""
    parser = argparse.ArgumentParser(
        "threefold", usage="threefold collect [OPTIONS] [PATTERNS]...", description=HELP, allow_abbrev=False
    )
    add = parser.add_argument
    add("command", help=argparse.SUPPRESS)
    add("patterns", nargs="*", default=[], metavar="PATTERNS", help="Quote them, such as '/var/log/nginx/*.log'.")
    add("--url", action="append", default=[], help="URL of a server; may be repeated. Default: FACADE_URL.")
    add("--ca-file", metavar="PATH", help="Certificates (PEM) for https. Default: FACADE_CA_FILE, else the system's.")
    add("--token", help="Bearer token; better: set FACADE_TOKEN instead.")
    for option in OPTIONS:
        if option.is_repeated:
            add(option.name, metavar=option.metavar, help=option.help, action="append", default=[])
        elif option.metavar:
            add(option.name, metavar=option.metavar, help=option.help)
        else:
            add(option.name, help=option.help, action="store_true")
    if parser.parse_known_intermixed_args(arguments)[0].command != "collect":
        parser.error("threefold-client has only the command `collect`; the package threefold has the others")
    values = vars(parser.parse_intermixed_args(arguments))
    _, urls, token, ca_file = map(values.pop, ("command", "url", "token", "ca_file"))
    try:
        plan = plan_of(values)
        ca_file = ca_file and os.path.expanduser(ca_file)  # noqa: PTH111
        client = Client(" ".join(reversed(urls)), token, ca_file=ca_file, proxy_loopback=False)
    except ValueError as error:
        parser.error(str(error))
    try:
        with client:
            return collect(connection_of(client), plan)
    except Error as error:
        sys.stderr.write(f"threefold: {error}\n")
        return 1


if __name__ == "__main__":
    sys.exit(main())
