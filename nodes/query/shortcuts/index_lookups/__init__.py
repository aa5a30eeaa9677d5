"""Helpers that read the index of a part of a file, shared by several shortcuts. None of them is a shortcut itself."""
