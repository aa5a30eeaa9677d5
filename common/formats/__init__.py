"""The formats of log lines: their encodings, timestamps, fields, wrappers and stack traces."""
