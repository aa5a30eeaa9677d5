"""The messages on which the examples of stages and functions run. `_msg` is the text."""

SAMPLE_RECORDS = [
    {"_msg": "GET took 20ms", "host": "a", "path": "/x", "user": "Ann", "status": 200, "took": 20, "dur": "250ms"},
    {"_msg": "GET took 100ms", "host": "a", "path": "/y/7", "user": "bob", "status": 500, "took": "100", "dur": "2s"},
    {"_msg": "ERROR disk full", "host": "b", "user": "", "took": 0.25, "size": "1.5 KiB", "service": "db"},
    {"_msg": "ERROR retried", "host": "É", "took": "3.000, 0.020", "size": 512, "version": "1.10", "service": "api"},
    {"_msg": "started", "version": 2, "ok": True},
]
