"""The advisor: finds what may be wrong with a query, and what was probably meant. It never changes a result.

Handlers ask `answers`, and get a list of `findings`, which make the texts and the members of a response.
"""
