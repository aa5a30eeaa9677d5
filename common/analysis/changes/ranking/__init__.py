"""Ranks the findings of the detectors. Read `ranked_rows.py` first.

Ranking hides ignored kinds, demotes harmless noise, and puts the likely origin of an incident first.
"""
