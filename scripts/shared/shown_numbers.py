"""Writes the numbers of tables for people. The page has a copy in format.js, and a test compares both."""

FLOAT_DIGITS = 15  # Every float keeps this many significant digits.
TRUSTED_DIGITS = 13  # A number with at most this many digits is shown as it is, because noise makes longer ones.
FEWEST_DIGITS = 6  # Subtracting similar numbers moves the noise forward. The search for it ends at this many digits.
TINY = 1e-9  # A long number below this is the noise around 0.


def number_text(value: float, precision: str) -> str:
    """Format a number for the `precision` that a query's outline gives its column: `exact`, `float` or `rounded`.

    A rounded one has three decimals, or four significant digits if it is small.
    """
    if precision == "rounded":
        return f"{value:.4g}" if abs(value) < 1 else str(round(value, 3))
    return str(_without_noise(value) if precision == "float" else value).removesuffix(".0")


def _without_noise(value: float) -> float:
    """Return the decimal that a formula's float stands for, such as 0.06 for 1234.56 - 1234.5 = 0.05999999999994543.

    Noise shows as a long number whose decimals have a run of zeros or nines.
    """

    def rounded(digits: int) -> float:
        return float(f"{value:.{digits}g}")

    if value == int(value) or rounded(TRUSTED_DIGITS) == value:
        return value
    for digits in range(FLOAT_DIGITS, FEWEST_DIGITS - 1, -1):
        has_run = rounded(digits) == rounded(digits - 3)
        if has_run and abs(value) < 10 ** (digits - 3):
            return rounded(digits)
    return 0.0 if abs(value) < TINY else rounded(FLOAT_DIGITS)
