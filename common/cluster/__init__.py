"""Keeps clusters apart by their ids, and compares the settings of their hosts. See DESIGN.md in this folder."""
