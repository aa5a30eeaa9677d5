"""Computes the tables that `common.query.pipelines.pipeline_plans` defines.

A table is computed in two phases. During the scan, `reducer` applies the first stages to each batch, until one needs
all rows. If that stage is `stats`, `aggregation` reduces each batch to *partials*: groups with states that can be
merged. Otherwise `ungrouped_rows` collects the messages. After the scan, `post_scan_stages` runs the remaining stages
on the collected rows, `finish_and_encode` turns them into pages, and `result_pages` keeps those until the facade
fetches them.
"""
