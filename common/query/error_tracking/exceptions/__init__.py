"""Extracts the type, the message and the frames of an exception from a log message.

The entry point is `common.query.error_tracking.root_cause_exception`, which combines these modules:

- `from_text` reads stack traces in a text, and `from_fields` reads exceptions that a logger has divided into fields.
- `escaped_newlines` restores the line breaks of a trace that was logged as one line.
- `identifying_stack_frame` tells the application's frames from those of libraries, and names them.
- `calling_frames` finds the caller of that frame, and `remote_hosts` the host to which a call has failed.
- `below_headings` finds the cause in a message of several lines.
- `stable_message_parts` finds the parts of a message that do not depend on users' values.
- `error_codes` finds its error code.
- `sentry_events` reads the records that were events of Sentry's SDKs.

What is particular to one language is in its file in `common.formats.stack_trace_languages`.
"""
