"""Source maps: accepts the uploads of Sentry's build tools, keeps them in the log, and applies them to events.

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

When an event arrives, its frames are mapped before it is masked, grouped and shortened.

| module               | job                                                                 |
| -------------------- | ------------------------------------------------------------------- |
| `original_frames`    | replaces the frames of an event, or notes why it cannot             |
| `loaded_maps`        | loads the maps that events need, and keeps them within a budget     |
| `map_reader`         | talks to the process that holds one map, which is `reader_program`  |
| `enclosing_function` | names a frame's function from the original source                   |
| `minified_wording`   | keeps minified names in an exception's message out of its kind      |
"""
