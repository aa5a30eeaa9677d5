"""The parsers of the parts of a query. `common.query.parser` joins them."""
