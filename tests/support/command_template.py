"""A process that imports the product, and then forks a command of `threefold` for each request on its input.

A request is a line of JSON. A list starts a command, and is answered with its process id. That id as a request waits
for the command, and is answered with its exit code.
"""

import ctypes
import json
import multiprocessing
import os
import subprocess
import sys

from common.runtime.process_setup import die_with_parent
from scripts.command_line import program, serve_with_minimal_imports
from tests.support.forking import ALL_MODULES
from tests.support.program_template import import_product

PR_SET_DUMPABLE = 4  # <sys/prctl.h>
CLONE_NEWNS = 0x20000  # <sched.h>


def main():
    defaults = import_product(ALL_MODULES)
    children = {}
    for line in sys.stdin:
        match json.loads(line):
            case [arguments, environ, folder, log, user, mounts]:
                options = arguments, defaults | environ, folder, log, user, mounts, die_with_parent()
                child = multiprocessing.get_context("fork").Process(target=run, args=options)
                child.start()
                children[child.pid] = child
                os.write(1, b"%d\n" % child.pid)
            case pid:
                children[pid].join()
                os.write(1, b"%d\n" % children.pop(pid).exitcode)
    for child in children.values():
        child.kill()


def run(arguments, environ, folder, log, user, mounts, bind_to_parent):
    output = os.open(log, os.O_WRONLY | os.O_APPEND)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(output, 1)
    os.dup2(output, 2)
    if mounts:  # As in a container, only this command sees them.
        assert 0 == ctypes.CDLL(None).unshare(CLONE_NEWNS)
        subprocess.run(["mount", "--make-rprivate", "/"], check=True)
        for source, target in mounts:
            subprocess.run(["mount", "--bind", source, target], check=True)
    if user != os.geteuid():
        os.setgroups([])
        os.setgid(user)
        os.setuid(user)
        ctypes.CDLL(None).prctl(PR_SET_DUMPABLE, 1)  # as after an exec; or its files in /proc would be root's
    bind_to_parent()  # A change of the user undoes this.
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(environ)
    sys.argv = ["threefold", *arguments]
    serve_with_minimal_imports.serve_if_named()
    program.run()


if __name__ == "__main__":
    main()
