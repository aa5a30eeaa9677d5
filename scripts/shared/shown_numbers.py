"""Writes the numbers of tables for people. The page has a copy in format.js, and a test compares both."""

FLOAT_DIGITS = 15  # significant ones that every float keeps
TRUSTED_DIGITS = 13  # Noise hardly ever leaves a number this short.
FEWEST_DIGITS = 6  # that are left after a subtraction of similar numbers, as far as noise is looked for
TINY = 1e-9  # A long number below this is the noise around 0.


def number_text(value: float, precision: str) -> str:
    """A number by the `precision` of its column in the outline of a query: `exact`, `float` or `rounded`.

    A rounded one has three decimals, or four significant digits if it is small.
    """
    if precision == "rounded":
        return f"{value:.4g}" if abs(value) < 1 else str(round(value, 3))
    return str(_without_noise(value) if precision == "float" else value).removesuffix(".0")


def _without_noise(value: float) -> float:
    """The decimal that a result of floats stands for, such as 0.06 for 1234.56 - 1234.5 = 0.05999999999994543.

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
