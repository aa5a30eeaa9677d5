"""The earlier location of the class that `facade.app.create_app` takes as `maker`."""

from facade.ingest.fields import CUT, DROPPED
from facade.ingest.maker import MessageMaker

__all__ = ["CUT", "DROPPED", "MessageMaker"]
