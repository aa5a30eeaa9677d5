"""Turns the body of a write request into messages, and sends them to the logging nodes.

Start with `store_request_body`.

`protocols` decode the body, and `pipeline` defines the order of the steps that follow. `parsing` makes records of a
log's lines and objects, with their fields, level and time. `filters` mask secrets and drop noise. `encoding` gives
each record its id and its key, and flattens its fields. `sending` collects the finished messages, and sends them once
the whole body is decoded. Only `api`, which has the routes and their handlers, deals with HTTP. The protocols of other
products are adapters with folders of their own, such as `facade.loki`. They use this package, which knows none of them.
Commands that parse or mask in their own process use `local`.

Most steps exist twice, because running Python code for each record is slow. The code for one record defines the result.
The code for a *batch* gets the same result with operations on whole lists, and passes every special case to the code
for one record. For collected files, `parsing.fast_parsing_by_offsets` goes further: it parses only a few lines of each
structure, and cuts the fields of the other lines out at the same offsets.

These words are used throughout the package:

- A *record* is a log entry on its way to becoming a message: a text, fields that may still be nested, and a time.
- A *batch* is a few hundred consecutive records, held as one list (a *column*) for each attribute. A *row* is an index
  into these lists.
- A *member* is a name with its value in a JSON object. A *pair* is the same in a text: `name=value`.
- *Shared fields*, such as the labels of a Loki stream, belong to many records and are encoded once.
- A *shipper* is a program that forwards logs, such as Fluent Bit. A *pushed* record came through Loki's API.
- A *layer* is one level of wrapping in a line: a container runtime's prefix, a JSON object, or logfmt.
- A *note* is a field named `threefold.*` that Threefold adds to a record. A *layout* is the note from which a pushed
  line is restored.
- A *checkpoint* lets other requests use the facade's only thread; see `cooperative_yielding`.
"""
