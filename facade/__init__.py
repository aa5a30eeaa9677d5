"""The HTTP front end: turns client requests into requests to the registries and nodes."""

from common import startup

startup.speed_up_imports()
