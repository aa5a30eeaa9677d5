"""Sentry's protocol: turns what its SDKs send into records. Start with `routes` and `handlers`.

An SDK has no token. It sends one of the `dsn_keys`, which `key_management` adds and revokes. `sender_auth` checks the
key, and `rate_limits` limits its use. `path_rules` has what applies before routing.

An SDK posts an *envelope*, which is a list of *items*. Each item has a type and a *payload*. An event, a log and a
check-in each become a *draft*: a record whose fields may still be nested, unmasked and too large.

| module                  | job                                                                                    |
| ----------------------- | -------------------------------------------------------------------------------------- |
| `sent_keys`             | finds the DSN key in a request                                                         |
| `oversized_envelopes`   | shortens a body that is over the size limit                                            |
| `envelopes`             | splits a body into its items                                                           |
| `payload_decoding`      | decodes the JSON of a payload, of which it keeps only a limited amount                 |
| `event_to_draft`        | makes the draft of an event                                                            |
| `log_items`             | makes the draft of a log                                                               |
| `cron_check_ins`        | makes the draft of a cron job's check-in                                               |
| `draft_to_record`       | masks a draft, and turns it into a record                                              |
| `grouping_fields`       | derives its frame and its fingerprint, with `stack_trace_printing` for its stack trace |
| `truncating_fields`     | fits the fields of that record into a message                                          |

`facade.error_tracking.stored_events` validates and interprets exceptions, because the page of an error reads them too.
`receipt` decides which items are stored. `sensitive_names` masks values by their names alone.
`logged_exceptions` gives a log the stack trace of the event for the same exception.

The protocol is described at https://develop.sentry.dev/sdk/.
"""
