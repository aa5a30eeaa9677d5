"""Help for somebody who types a query: its outline, completions, and the reference of the language."""
