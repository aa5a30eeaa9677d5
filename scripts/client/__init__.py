"""The Python client of Threefold, a replicated message log.

    from threefold import Client

    client = Client("http://localhost:5000")
    client.send("disk full", level="error", host="a")
    for message in client.read("disk level>=warn"):
        print(message.time, message.text, message.fields)

`Handler` stores the records of Python's `logging`. Both may be used by several threads, and after a fork.
"""

from .changes import Change, Changes
from .client import Client
from .comparisons import Comparison, Finding
from .error_lists import ErrorKind, Errors
from .errors import Error, HintWarning, IncompleteWarning, RefusedError, TruncatedWarning, UnavailableError
from .handler import Handler
from .messages import Message, Sent
from .search import Results
from .sources import DeclinedItems, Remedy, Source, Sources
from .suggestions import Suggestion
from .summaries import Bin, Counts, Field, Fields, Group, Pattern, Patterns, Step
from .tables import Table
from .uncollected import UncollectedLog

__all__ = [
    "Bin",
    "Change",
    "Changes",
    "Client",
    "Comparison",
    "Counts",
    "DeclinedItems",
    "Error",
    "ErrorKind",
    "Errors",
    "Field",
    "Fields",
    "Finding",
    "Group",
    "Handler",
    "HintWarning",
    "IncompleteWarning",
    "Message",
    "Pattern",
    "Patterns",
    "RefusedError",
    "Remedy",
    "Results",
    "Sent",
    "Source",
    "Sources",
    "Step",
    "Suggestion",
    "Table",
    "TruncatedWarning",
    "UnavailableError",
    "UncollectedLog",
]
