"""A process that imports the modules in its arguments, and then forks a program for each line of its input."""

import gc
import importlib
import json
import multiprocessing
import os
import sys

import psutil


def main():
    inherited = set(os.environ)
    for module in sys.argv[1:]:  # first, because a program's package prepares the imports of the libraries
        importlib.import_module(module)
    from common.runtime.process_setup import die_with_parent  # noqa: PLC0415
    from scripts.launcher import background_processes, forking_processes  # noqa: PLC0415

    assert 1 == psutil.Process().num_threads(), "a process with threads must not fork"
    gc.freeze()
    defaults = {name: os.environ[name] for name in os.environ.keys() - inherited}  # Imports have set these.
    replies, errors, own_command = os.dup(1), os.dup(2), psutil.Process().cmdline()
    for line in sys.stdin:
        arguments, environ, log = json.loads(line)
        output = os.open(log, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
        os.dup2(output, 1)
        os.dup2(output, 2)
        os.close(output)
        fork = forking_processes.Fork(die_with_parent())
        os.dup2(errors, 1)  # An open log would keep a test from unmounting its disk.
        os.dup2(errors, 2)
        fork.run(arguments, defaults | environ)

        def can_be_found(fork=fork):
            try:
                return psutil.Process(fork.pid).cmdline() not in ([], own_command) or fork.poll() is not None
            except psutil.NoSuchProcess:
                return True

        background_processes.wait_until(can_be_found, 60.0)
        os.write(replies, b"started\n")
    for child in multiprocessing.active_children():  # This also reaps the others, so that their CPU time counts.
        child.kill()


if __name__ == "__main__":
    main()
