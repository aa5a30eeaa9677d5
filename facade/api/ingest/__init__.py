"""Storing messages: one module for each format, and one pipeline for all of them."""
