"""What a topic does to records before they are stored: it masks values, and drops noise."""
