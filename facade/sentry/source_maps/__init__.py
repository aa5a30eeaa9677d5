"""Source maps: accepts the uploads of Sentry's build tools, and keeps them in the log.

A tool sends a *bundle*, which is a ZIP file of scripts and maps, in *chunks*. It then asks to *assemble* them. A script
and its map share a *debug id*, which events name too.

| module          | job                                                                      |
| --------------- | ------------------------------------------------------------------------ |
| `upload_routes` | speaks the tools' protocol, and checks their permission                  |
| `chunks`        | stores chunks, and reads them back as one file                           |
| `bundles`       | finds and validates the maps in that file                                |
| `assembly`      | stores or renews those maps                                              |
| `catalogue`     | has one small entry for each stored chunk and map                        |
| `pieces`        | stores their content                                                     |
| `cleanup`       | removes what is over the size limit, replaced, deleted or left behind    |
| `store`         | looks a map up, and loads it                                             |
| `management`    | lists and deletes maps                                                   |
"""
