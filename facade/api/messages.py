"""The earlier location of the class that `facade.app.create_app` takes as `maker`."""

from facade.api.ingest.fields import CUT, DROPPED
from facade.api.ingest.maker import MessageMaker

__all__ = ["CUT", "DROPPED", "MessageMaker"]
