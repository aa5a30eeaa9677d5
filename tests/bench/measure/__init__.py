"""The parts of `make measure`. Each has a function `measure(run)`, which returns its figures by name."""
