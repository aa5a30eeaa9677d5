"""`stand_in.py SOCKET MODULE ...` acts like `python -m MODULE ...`, but lets `program_template.py` do the work.

It passes on its signals, and ends as the fork does. When it is killed, so is the fork.
"""

import marshal
import os
import signal
import socket
import sys
from contextlib import suppress


def main():
    address, *arguments = sys.argv[1:]
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
        connection.connect(address)
        socket.send_fds(connection, [marshal.dumps((os.getpid(), arguments, dict(os.environ)))], [0, 1, 2])
        fork = int(connection.recv(16))

        def pass_on(number, _frame):
            with suppress(ProcessLookupError):
                os.kill(fork, number)

        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            signal.signal(number, pass_on)
        code = int(connection.recv(16))
    if code < 0:  # A signal has ended the fork.
        if -code != signal.SIGKILL:
            signal.signal(-code, signal.SIG_DFL)
        os.kill(os.getpid(), -code)
    sys.exit(code)


if __name__ == "__main__":
    main()
