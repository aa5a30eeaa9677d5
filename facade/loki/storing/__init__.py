"""Stores lines from Loki's push API so that queries can return them byte for byte.

Start with `fields_to_restore_lines`.
"""
