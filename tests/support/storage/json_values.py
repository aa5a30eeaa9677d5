"""The pieces of JSON from which tests build random fields."""

PIECES = [*'",:\\{}\n\0\x1f\x7faA1é😀', ',"', '":', "\\u0041", "true"]
NUMBERS = [1, 1.0, -0.0, 1e30, 2**80, True, False]
