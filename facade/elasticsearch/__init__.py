"""The part of Elasticsearch's API that shippers use. Start with `routes` and `handlers`."""
