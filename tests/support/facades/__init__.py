"""What the tests of facades share."""
