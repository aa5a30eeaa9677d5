"""Accepts the settings of earlier releases, so that the rest of the code knows only today's keys."""
