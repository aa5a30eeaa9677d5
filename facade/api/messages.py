"""The earlier location of the class that `facade.app.create_app` takes as `maker`."""

from facade.ingest.encoding.fields import CUT, DROPPED
from facade.ingest.encoding.maker import MessageMaker

__all__ = ["CUT", "DROPPED", "MessageMaker"]
