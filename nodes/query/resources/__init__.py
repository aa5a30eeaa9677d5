"""What a query may use: turns, threads, time, memory and the disk."""
