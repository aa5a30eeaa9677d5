"""The Python client of Threefold, a replicated message log.

    from threefold import Client

    client = Client("http://localhost:5000")
    client.send("disk full", level="error", host="a")
    for message in client.read(contains="disk"):
        print(message.time, message.text, message.fields)

`Handler` stores the records of Python's `logging`. Both may be used by several threads, and after a fork.
"""

from .client import Client, Message, Sent
from .errors import Error, RefusedError, TruncatedWarning, UnavailableError
from .handler import Handler

__all__ = ["Client", "Error", "Handler", "Message", "RefusedError", "Sent", "TruncatedWarning", "UnavailableError"]
