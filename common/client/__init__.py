"""The client of the log that facades and messages nodes share: discovery, retries, failover, sessions and objects."""
