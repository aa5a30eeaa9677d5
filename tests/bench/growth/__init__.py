"""`make growth`: times each command, route and screen at two sizes."""
