"""Starts, watches and stops the processes of a cluster on this machine.

There are two ways to run them. `threefold cluster up` starts all processes of config.toml in the background and exits;
later commands find them again by their command lines (`local_cluster`, `background_processes`). `threefold serve` stays
in the foreground, and runs the processes of one host: a registry, a logging node, a messages node and the server. It
first agrees with the other hosts on who belongs to the cluster (`host_membership`, `peer_cluster_check`), then writes a
configuration into its data folder (`lock_and_config_files`), and restarts each process that ends (`supervisor`).

The files use these words:

- A *host* is one `threefold serve`, named by its host:port. Its *peers* are the hosts in `--peers`.
- A *roster* is the list of a cluster's hosts, including the removed ones. Each host stores one, and they are merged.
- The *cluster id* tells clusters apart, so that a host does not join a foreign one by mistake.
- A *profile* is what a process says about itself: its cluster id, how certain that is, and its shared settings.
- A *spec* (`ProcessSpec`) has the name, address and command line of one process.
"""
