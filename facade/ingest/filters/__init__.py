"""Masks secrets and drops unwanted records before they are stored. Start with `per_topic_masks_and_drops`.

Masking takes two passes over a record (`masking`). The first finds the secret values (`secret_search`): after a masked
name in any syntax (`find_secrets_by_name`), inside JSON, or by a pattern, even if they are escaped
(`decoding_escapes`). Its result is a list of *edits*, each a range of a text with its replacement. The second pass
finds *copies*: the places where the record has one of those values again, without its name (`repeated_secret_values`).
The masks of `secret_detection` take the same two passes after the user's own. The data of Sentry's events is then also
masked by its names alone (`facade.sentry`). `dropping_records` runs last, so it sees only masked values.
"""
