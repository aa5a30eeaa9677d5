"""Readers of a part's index that several shortcuts share. None of them is a shortcut itself."""
