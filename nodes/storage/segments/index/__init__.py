"""The search index of a segment file. It either rules rows out, or answers a count without reading them.

A file is indexed in *parts* of up to 65,536 messages. The index of a part consists of *sections*:

- A *normalised text* is a text in lower case, with "0" for each number and hexadecimal id. Logs have few distinct ones,
  so the index lists them all, and a search looks for its words there instead of in the messages (`normalised_texts`).
- Three *filters* cover what normalising removes: ids, numbers and addresses. A filter can only prove that a word is
  absent (`id_bloom_filter`, `digit_sequence_bitmap`, `ip_and_mac_bloom_filter`).
- A table lists the row groups and columns in which each number occurs whole (`whole_numbers`).
- A *cube* counts the messages by time, level and the values of some fields (`precomputed_count_cubes`).
- The most frequent values of each field are listed with their counts.
- The *stored kinds* come from the query engine, which alone reads them (`message_kind_counts_hook`).

`building` computes the sections, `stored_format` stores them, and `loading` opens them again. Queries use an index only
through `nodes.storage.search_index_exports`.
"""
