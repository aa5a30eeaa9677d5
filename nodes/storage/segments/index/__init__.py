"""The search index of a segment file. It either rules rows out or answers exactly; nodes/storage/DESIGN.md has more."""
