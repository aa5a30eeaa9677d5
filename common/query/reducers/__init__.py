"""Mergeable states: a node adds batches to them, and a facade merges the replies of nodes into them."""
