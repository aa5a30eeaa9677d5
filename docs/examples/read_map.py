"""Prints the texts in the map with a stock Hazelcast client: read_map.py CLUSTER_NAME HOST:PORT."""

import sys

import hazelcast

client = hazelcast.HazelcastClient(cluster_name=sys.argv[1], cluster_members=sys.argv[2:], cluster_connect_timeout=30)
entries = client.get_map("messages-map").blocking().entry_set()
print(*(text for _id, text in sorted(entries)))
client.shutdown()
