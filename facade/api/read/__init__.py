"""Reading messages: pages, feeds, counts and fields."""
