"""Implements the nodes: logging nodes store and search the log, and the messages node evaluates alert rules."""

from common.runtime import fast_startup

fast_startup.speed_up_imports()
