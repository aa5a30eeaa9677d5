"""The Python client of Threefold, a replicated message log.

    from threefold import Client

    client = Client("http://localhost:5000")
    client.send("disk full", level="error", host="a")
    for message in client.read("disk level>=warn"):
        print(message.time, message.text, message.fields)

`Handler` stores the records of Python's `logging`. Both may be used by several threads, and after a fork.
"""

from .client import Client
from .errors import Error, HintWarning, RefusedError, TruncatedWarning, UnavailableError
from .handler import Handler
from .messages import Message, Sent
from .search import Results
from .summaries import Bin, Counts, Field, Fields, Group, Pattern, Patterns, Step

__all__ = [
    "Bin",
    "Client",
    "Counts",
    "Error",
    "Field",
    "Fields",
    "Group",
    "Handler",
    "HintWarning",
    "Message",
    "Pattern",
    "Patterns",
    "RefusedError",
    "Results",
    "Sent",
    "Step",
    "TruncatedWarning",
    "UnavailableError",
]
