"""Finds free TCP ports, and writes configurations that use them, for the demo and for tests.

Ports are reserved in a shared file, so that clusters which start at the same time do not pick the same ones.
"""

import errno
import fcntl
import itertools
import os
import re
import socket
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from common.errors import FatalError
from common.hostport import family, split

_FREE_PORTS = range(10_000, 32_000)  # below the ports that the kernel uses for outgoing connections
RESERVED_S = 60.0  # within which a process must listen at a port that it was given


def free_addresses(count: int, *, clock: Callable[[], float] = time.time) -> list[str]:
    """Return `count` free loopback addresses, and reserve them against this user's other processes for RESERVED_S.

    `clock` returns seconds since 1970.

    Raises:
        FatalError: not enough ports are free.
    """
    # Go round the range of ports once. The start depends on the clock, so that the same ports are rarely reused.
    first = int(1_000_000 * clock())
    with _reservations(clock()) as reserved:
        ports = (_FREE_PORTS[(first + number) % len(_FREE_PORTS)] for number in range(len(_FREE_PORTS)))
        free = (port for port in ports if port not in reserved and is_free(_loopback(port)))
        chosen = list(itertools.islice(free, count))
        reserved.update(dict.fromkeys(chosen, clock()))
    if len(chosen) < count:
        raise FatalError(f"only {len(chosen)} ports from {_FREE_PORTS.start} to {_FREE_PORTS.stop - 1} are free")
    return [_loopback(port) for port in chosen]


@contextmanager
def _reservations(now_s: float) -> Iterator[dict[int, float]]:
    """Lock the file of reserved ports, yield its unexpired entries, and write the changed dict back afterwards.

    The dict maps a port to the time of its reservation, in seconds since 1970.
    """
    path = Path(tempfile.gettempdir()) / f"threefold-ports-{os.getuid()}"
    with path.open("a+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.seek(0)
        given = re.findall(r"^(\d+) ([\d.]+)$", file.read(), re.MULTILINE)  # a kill may have cut the last line
        reserved = {int(port): float(at) for port, at in given if float(at) > now_s - RESERVED_S}
        yield reserved
        file.truncate(0)
        file.writelines(f"{port} {at}\n" for port, at in reserved.items())


def _loopback(port: int) -> str:
    return f"127.0.0.1:{port}"


def write_config(path: Path, *, nodes: int = 3, registries: int = 1, messages_nodes: int = 1, more: str = "") -> None:
    """Write a config.toml for a separate cluster on free ports, with `more` tables; its data goes beside it."""
    # A logging node needs three ports: its own, and those of its Hazelcast member and of its metrics.
    addresses = iter(free_addresses(1 + messages_nodes + 3 * nodes + registries))
    facade = next(addresses)
    messages = list(itertools.islice(addresses, messages_nodes))
    logging_nodes = list(itertools.islice(addresses, nodes))
    members = list(itertools.islice(addresses, nodes))
    metrics = list(itertools.islice(addresses, nodes))
    registry_addresses = list(addresses)
    path.write_text(
        f"[service_ips]\nmessages-service = {_toml(messages)}\nlogging-service = {_toml(logging_nodes)}\n"
        f'[hazelcast]\nhazelcast-cluster-name = "threefold-{path.parent.name}"\n'
        f"hazelcast-clients = {_toml(members)}\n"
        f"[metrics]\nlogging-service = {_toml(metrics)}\n"
        f'[registry]\naddresses = {_toml(registry_addresses)}\n[facade]\naddress = "{facade}"\n{more}'
    )


def _toml(addresses: Sequence[str]) -> str:
    return "[" + ", ".join(f'"{address}"' for address in addresses) + "]"


def is_free(address: str) -> bool:
    """True if no other socket uses the address."""
    with socket.socket(family(split(address)[0])) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # a port in TIME_WAIT is free
        try:
            probe.bind(split(address))
        except OSError as error:
            return error.errno != errno.EADDRINUSE  # other errors are reported by the process itself
    return True
