"""Queries for watches, and the words of the messages that they run on."""

WORDS = ["disk", "full", "Straße", "STRASSE", "time-out", "e\u0301tat", "état", "\u212aelvin", "user=7", "a.b", "ERROR"]
WORDS += ["4711", "47110", "ord4711"]
QUERIES = [
    *("", "disk", "full -disk", '"disk full"', "strasse", "état", "kelvin", "a.b OR time-out", "absent", "di*k", "ll"),
    *(
        'msg~"disk (full|time)"',
        'msg~"^\\w+$"',
        'msg~"kelvin|a\\.b"',
        "level>=error",
        "host=h1 status>=500",
        "-host=h2",
    ),
    *("503", "disk -200", "@host=h1", "4711", "471", "disk -4711", "*471*"),
    *("note=disk*", "@topic=audit full", '* | extract "user=<user>" | filter user=7*'),
]
