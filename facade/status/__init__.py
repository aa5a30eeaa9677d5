"""Works out the status of the cluster, its events, and the metrics of this facade.

Each facade does that by itself, in a *collection* (`status_collection`). It first asks the registries for their
*leases*, which name every process of the cluster. It then asks those processes, all at once, for their *reports*. Plain
functions turn the reports into a verdict and warnings (`safety_and_warnings`, `config_agreement`, `topics`), and the
difference between two successive statuses into events. A feature adds its own warnings through `feature_interface`.
The same sentences (`warning_types`) make up the `warnings_to_diagnosis`, from which alerts learn whether the hosts are
healthy.

A collection waits only briefly, so that a hanging process cannot hang the status page. To keep a busy process from
being shown as down, its previous reply stands in for a late one for a few seconds; that reply is *stale*
(`process_polling`).

A process is *listed* while a registry hands out its address for requests. A cluster is *safe* if any two logging nodes
may die without the loss of a record. The *feeder* is the logging node that copies messages into the Hazelcast map.
"""
