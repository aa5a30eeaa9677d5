"""`make systemd`: tests of `threefold setup` under a real systemd."""
