"""The Hazelcast member of a logging node, and the map of recent messages as a projection of the journals.

Each logging node starts a *member*, a Java process, and the members together hold one *map* from ids to texts. The
journals are the truth, and no response depends on the map. The *window* is the newest part of the log, as far as it
fits into the map's budget. One node, the *feeder*, keeps the map equal to the window: it puts new messages, removes old
and erased ones, and now and then *audits* the whole map. Every node also puts occasional posts itself, so that they
appear at once. DESIGN.md has the details.
"""
