"""What the tests of real clusters share."""
