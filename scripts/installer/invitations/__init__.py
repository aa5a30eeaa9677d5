"""`threefold invite`, and `threefold setup --join` for a host. A collector joins by `scripts.installer.setup_join`."""
