"""Turns the stack trace of one message into data for people: its exceptions in order of cause, with all their frames.

The readers in `common.formats.stack_trace_languages` serve another purpose. They reduce millions of traces to their
kinds, so they drop line numbers and all exceptions but one, and a change to them changes stored kinds. This package
relies on them to recognise a language, to name an exception, and to tell a library's frame. It adds only the layout of
each language.

`find_stack_trace` chooses the texts and fields that contain the trace, `parse_printed_traces` divides a printed trace
into `exception_sections`, and `json_array_traces` does the same for JSON. A Sentry event has its frames as data
already, so `error_page.sentry_event` reads those.
"""
