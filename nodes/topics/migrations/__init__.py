"""Converts what earlier releases knew about the settings of topics."""
