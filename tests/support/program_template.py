"""A process that imports the product, and then runs a fork in the place of each `stand_in.py` that connects.

Its arguments are the descriptor of a listening socket, and the modules to import. It ends with its input. It imports no
module of the tests, so that it also runs in an environment that has only the installed wheel.
"""

import ctypes
import gc
import importlib
import marshal
import multiprocessing
import os
import pkgutil
import runpy
import select
import socket
import sys
from contextlib import suppress
from pathlib import Path

import psutil

from common.runtime.process_setup import die_with_parent
from scripts.command_line import program
from scripts.command_line.commands import lazy_command_table

COMMANDS = ("serve", "backup", "restore", "repair", "cluster", "keys", "tokens", "export", "import")
REQUEST_BYTES = 200_000
STREAMS = range(3)

forks = multiprocessing.get_context("fork")


def import_product(modules):
    """Import these modules, the storage and the commands. Returns the variables that the imports have set."""
    inherited = set(os.environ)
    storage = pkgutil.walk_packages(importlib.import_module("nodes.storage").__path__, "nodes.storage.")
    for module in (*modules, "scripts.command_line.commands.http_client_setup", *(module.name for module in storage)):
        importlib.import_module(module)
    for name in COMMANDS:
        program.main.commands[name].load()
    for name in lazy_command_table.CLIENT_COMMANDS:
        lazy_command_table.load(name)
    assert 1 == psutil.Process().num_threads(), "a process with threads must not fork"
    gc.freeze()
    return {name: os.environ[name] for name in os.environ.keys() - inherited}


def main():
    listener = socket.socket(fileno=int(sys.argv[1]))
    defaults = import_product(sys.argv[2:])
    os.write(1, b"ready\n")
    while sys.stdin not in select.select([listener, sys.stdin], [], [])[0]:
        with listener.accept()[0] as connection:
            forks.Process(target=supervise, args=(listener, connection, defaults)).start()
    for child in multiprocessing.active_children():  # This also reaps the others, so that their CPU time counts.
        child.kill()


def supervise(listener, connection, defaults):
    """Start the program of a stand-in, and send the stand-in its process id, and then its exit code."""
    folder = Path(listener.getsockname()).parent
    listener.close()
    request, streams, _, _ = socket.recv_fds(connection, REQUEST_BYTES, len(STREAMS))
    stand_in, arguments, environ = marshal.loads(request)  # noqa: S302 (only this account can enter the folder)
    options = stand_in, arguments, defaults | environ, streams, connection, die_with_parent()
    fork = forks.Process(target=run, args=options)
    fork.start()
    (link := folder / str(stand_in)).symlink_to(f"/proc/{fork.pid}")  # for `Templates.fork_of`

    with suppress(ConnectionError):
        connection.send(b"%d" % fork.pid)
    select.select([connection, os.pidfd_open(fork.pid)], [], [])  # until one of the two has ended
    fork.kill()
    fork.join()
    link.unlink()
    with suppress(ConnectionError):
        connection.send(b"%d" % fork.exitcode)


def run(stand_in, arguments, environ, streams, connection, bind_to_parent):
    """Run `python -m arguments` with the streams, the namespaces and the working directory of a stand-in."""
    connection.close()
    bind_to_parent()
    for number, stream in zip(STREAMS, streams, strict=True):
        os.dup2(stream, number)
        os.close(stream)
    # The objects of the template remember whether its own files can seek.
    sys.stdin = os.fdopen(0, closefd=False)
    sys.stdout = os.fdopen(1, "w", closefd=False)
    sys.stderr = os.fdopen(2, "w", buffering=1, errors="backslashreplace", closefd=False)

    folder = Path(f"/proc/{stand_in}/cwd").readlink()
    for kind in ("net", "mnt"):
        if not (namespace := Path(f"/proc/{stand_in}/ns/{kind}")).samefile(f"/proc/self/ns/{kind}"):
            with namespace.open("rb") as file:
                assert 0 == ctypes.CDLL(None).setns(file.fileno(), 0)
    os.chdir(folder)

    os.environ.clear()
    os.environ.update(environ)
    sys.path[:0] = filter(None, environ.get("PYTHONPATH", "").split(os.pathsep))
    sys.argv = arguments
    runpy.run_module(arguments[0], run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    main()
