"""A shop with planted bugs."""
