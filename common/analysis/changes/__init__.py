"""What has changed in a range of time, computed from tables. `search.find_changes` is the entry; see DESIGN.md."""
