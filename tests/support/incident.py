"""Nine days of logs in which the answers to the usual questions of an incident are known."""

import json
import random
import time

from scripts.client import Client

DAYS = 9
GROUPS = [  # number, text, fields
    (370, "Failed password for root from 10.0.0.7", {"service": "sshd"}),
    (381, "session opened for user root", {"service": "sshd"}),
    (90, "Failed password for guest", {"service": "sshd"}),
    (100, "GET /cart", {"service": "web", "level": "warning", "status": 500, "took_ms": 200}),
    (51, "GET /cart", {"service": "web", "level": 40, "status": "503", "took_ms": 900}),
    (300, "GET /", {"service": "web", "level": "info", "status": 200, "took_ms": 2.5}),
    (150, "lost the lease", {"service": "hadoop", "level": "ERROR"}),
    (13, "connection broken", {"service": "zookeeper", "level": "ERROR"}),
    (595, "[error] mod_jk child in state 6", {"service": "apache"}),
    (148, "parity check", {"service": "kernel", "severity": "err"}),
    (3, "charge aborted", {"service": "billing", "level": 50, "exception.type": "TimeoutError"}),
]
ERRORS, ERRORS_AFTER_EXCLUSIONS = 909, 16
EXCLUSIONS = "-mod_jk -service=hadoop -parity"


def store_incident(url):
    """Store the messages of GROUPS, shuffled and evenly spread over the last DAYS."""
    records = [{"_msg": text, **fields} for number, text, fields in GROUPS for _ in range(number)]
    random.Random(1).shuffle(records)
    store_spread(url, records, time.time() - DAYS * 86_400, DAYS * 86_400 / len(records))


def store_spread(url, records, first_s, interval_s):
    """Store records, each with its text in `_msg`, at regular times."""
    dated = (record | {"_time": first_s + at * interval_s} for at, record in enumerate(records))
    with Client(url) as client:
        results = client.store((json.dumps(record).encode() + b"\n" for record in dated), are_records=True)
        assert [] == [result for result in results if "message" in result]
