"""Messages in memory as Arrow columns. Importing any of these modules imports pyarrow."""
