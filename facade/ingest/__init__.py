"""The path from a request's body to the logging nodes, for any format and any listener. Start with `sink`.

`protocols` turn the body into records, and `pipeline` has the order of the steps that follow. `parsing` looks inside
the text of each record, and takes from it the fields, the level and the time. `filters` mask values and drop noise.
`encoding` gives each record its id and its key, and flattens its fields. `loki` adds the notes that restore a pushed
line. `sending` collects the finished messages, and sends them once the whole body is decoded. Only `api`,
which has the routes and their handlers, knows HTTP.

Most steps exist twice, because Python code for each record is slow. The code for one record defines the result. The
code for a *batch* gets the same result with operations on whole lists, and hands every special case back to the former.
In a collected file, `parsing.shapes` also spares most lines of a format their parsing: it reads a few of each shape by
the code for one record, and takes the fields of the others from the same offsets.

Words used in these files:

- A *record* is a log entry on its way to becoming a message: a text, fields that may still be nested, and a time.
- A *batch* is a few hundred consecutive records, held as one list (a *column*) for each attribute. A *row* is an index
  into these lists.
- A *member* is a name with its value in a JSON object. A *pair* is the same in a text: `name=value`.
- *Shared fields*, such as the labels of a Loki stream, belong to many records and are encoded once.
- A *shipper* is a program that forwards logs, such as Fluent Bit. A *pushed* record came through Loki's API.
- A *layer* is one level of wrapping in a line: a runtime's prefix, a JSON object, or logfmt.
- A *note* is a field named `threefold.*` in which we say something about a record. A *layout* is the note from which
  a pushed line is restored.
- A *checkpoint* lets other requests use the facade's only thread; see `turns`.
"""
