"""Analyses of the log that are shared by the API (`facade.analysis`) and the daily digest.

`changes` finds what is unusual in a range of time. `largest_services` decides who gives way at the limits that all
services share.
"""
