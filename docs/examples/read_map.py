"""Prints the texts in the map with a stock Hazelcast client: read_map.py NAME_OR_ITS_FILE HOST:PORT."""

import sys
from pathlib import Path

import hazelcast

name = Path(sys.argv[1]).read_text().strip() if Path(sys.argv[1]).is_file() else sys.argv[1]
client = hazelcast.HazelcastClient(cluster_name=name, cluster_members=sys.argv[2:], cluster_connect_timeout=30)
entries = client.get_map("messages-map").blocking().entry_set()
print(*(text for _id, text in sorted(entries)))
client.shutdown()
