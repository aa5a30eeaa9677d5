"""What all stages build on: plans, expressions, the types of columns, and the rows that a stage reads."""
