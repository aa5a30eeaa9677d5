"""Table queries: their language, and the plan that a node carries out."""
