"""Converts the state that earlier releases of the collector have saved, so that the rest knows only today's form."""
