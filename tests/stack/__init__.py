"""The acceptance test: the output of real programs reaches one host in every way, and is found at every door."""
