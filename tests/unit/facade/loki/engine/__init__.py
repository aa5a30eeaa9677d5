"""Tests of LogQL's part of the query engine that need the adapter's parser."""
