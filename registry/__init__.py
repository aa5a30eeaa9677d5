"""The registry: it lists the addresses of each service, and decides about the in-sync set.

A process holds a *lease* on its address, and renews it all the time. A lookup returns the addresses whose leases are
alive (`service_directory`). For logging nodes, it returns only the *listed* members of the *in-sync set*: the replicas
that have every acknowledged record. Replicas ask the registry to fence a member that fails, or to admit one that has
caught up, and each change raises the set's *term* (`in_sync_replicas`). A registry keeps no set on disk; after a start,
it learns the set from the renewals. Under `threefold serve`, the registries also spread the *roster*, which is the list
of hosts (`host_list_gossip`).
"""

from common.runtime import fast_startup

fast_startup.speed_up_imports()
