"""What the tests of real shippers share."""
