"""Decodes the bodies of requests. Start with `body_formats`.

This package knows the request that carried a log, `parsing` makes records of its lines and objects, and
`common.formats` knows only text.

`native` decodes our own API, and each adapter of the facade has its own decoder. `autodetect` detects what any other
body is. `collector_chunks` decodes the pieces of growing files that the collector sends. Decoders are generators, so
that a large body takes bounded memory.
"""
