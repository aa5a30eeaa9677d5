"""Tests of the JavaScript in facade/page."""
