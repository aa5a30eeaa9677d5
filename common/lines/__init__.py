"""Reading log files: their encodings, leading timestamps and stack traces. No I/O."""
