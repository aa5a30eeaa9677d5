"""Tests of `facade.error_tracking.error_page`."""
