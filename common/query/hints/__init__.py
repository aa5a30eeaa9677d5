"""Tells users where a query may not do what they meant, and what its result leaves out."""
