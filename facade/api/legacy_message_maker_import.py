"""Keeps `MessageMaker` importable from its old location, for programs that call `create_app`."""

from facade.ingest.encoding.fields import CUT, DROPPED
from facade.ingest.encoding.message_maker import MessageMaker

__all__ = ["CUT", "DROPPED", "MessageMaker"]
