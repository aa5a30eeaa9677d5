"""The aggregate `sum`. It adds decimals as they are written, so 0.1 + 0.2 - 0.3 is 0, in any order.

A float stands for exactly one decimal of up to 15 significant digits. Each number is split into its whole part and its
fraction in units of 10**-18, and both are added as integers. Any digits beyond these, the *rest*, are added as floats,
and make the sum approximate.
"""

import math
import sys
from collections.abc import Mapping
from typing import Any, ClassVar, Self

from common.query.arrow.lazy_imports import Column, columns, pa, pc
from common.query.conditions.condition_tree import EXACT_FLOATS
from common.query.functions.base import Accumulator, Finishing, State, StateAggregate

DIGITS = 15  # significant ones that every float keeps
DECIMALS = 18  # that are added exactly
SMALL = 2**32  # millions of whole numbers below this add up to less than EXACT_FLOATS
THOUSAND = 1_000.0
LOG_ERROR = 1e-13  # log10 rounds 9999999.99999999 up to 7, which would cost a digit; one more does no harm

_ONE: int = 10**DECIMALS


class ExactSum(Accumulator):
    """The state of Sum for single numbers.

    Attributes:
        units: the whole parts and the fractions together, in units of 10**-DECIMALS.
        rest, long_numbers, magnitude: as in Sum.
    """

    units = 0
    rest = 0.0
    long_numbers = 0.0
    magnitude = 0.0

    def add(self, number: float, count: int = 1) -> None:
        """Add one number, which may itself be the sum of `count` numbers."""
        self.count += count
        units, rest = _split_number(number)
        self.units += units
        self.rest += rest
        self.long_numbers += bool(rest)
        self.magnitude += abs(number)

    def add_state(self, state: Mapping[str, Any]) -> None:
        """Add a partial sum that the Arrow version `Sum` has computed, given as Python numbers. `count` is unchanged.

        The exact parts are `whole` numbers, a `fraction` in units of 1 / _ONE, and `thousandths`. `rest` has the digits
        that could not be kept exactly. `long_numbers` and `magnitude` only tell whether the sum is approximate. Any
        part may be missing.
        """
        self.units += int(state.get("whole") or 0) * _ONE + int(state.get("fraction") or 0)
        self.units += int(state.get("thousandths") or 0) * _ONE // int(THOUSAND)
        self.rest += state.get("rest") or 0.0
        self.long_numbers += state.get("long_numbers") or 0.0
        # `magnitude` shows whether a float sum grew large enough to be rounded. Thousandths were summed as they are, so
        # they count without being divided by 1,000.
        self.magnitude += (state.get("magnitude") or 0.0) + abs(state.get("thousandths") or 0.0)

    def merge(self, other: Self) -> None:
        self.count += other.count
        self.units += other.units
        self.rest += other.rest
        self.long_numbers += other.long_numbers
        self.magnitude += other.magnitude

    @property
    def is_too_large(self) -> bool:
        """True if the sum of the whole parts may have been rounded."""
        return not self.magnitude < EXACT_FLOATS

    @property
    def number(self) -> float:
        """The float that is nearest to the sum."""
        return self.divided_by(1)

    def divided_by(self, count: int) -> float:
        return self.units / (_ONE * count) + self.rest / count  # Python rounds a quotient of integers only once


class Sum(StateAggregate):
    """Adds up numbers.

    Its state has these parts:

    - `whole` and `fraction`: the sums of the digits before and after the point.
    - `thousandths`: instead of those, for a batch with up to three decimals, as prices have. That is faster.
    - `rest` and `long_numbers`: the sum of the digits beyond DIGITS, and how many numbers have any.
    - `magnitude`: the sum of large numbers without their signs. From EXACT_FLOATS on, `whole` may be rounded.
    """

    name = "sum"
    usage = "sum(x)"
    summary = "the sum of the numbers; exact for decimals of up to 15 digits, and else marked as approximate"
    example = "| stats sum(took) by host"
    when_quiet: ClassVar[float | None] = 0
    ignores_zeros = True
    merges = dict.fromkeys(("whole", "fraction", "thousandths", "rest", "long_numbers", "magnitude"), "sum")
    accumulator: ClassVar[type[Accumulator]] = ExactSum

    def add(self, values: Column) -> State:
        """Convert a batch of numbers into columns that can be summed exactly, choosing the cheapest representation.

        Small integers need only `whole`. Numbers with up to three decimals become integer `thousandths`, so 0.1 is 100.
        Anything else is split into `whole`, `fraction` and an inexact `rest`.
        """
        is_large = columns.reaches(values, SMALL)
        if not is_large and not pc.not_equal(pc.trunc(values), values).true_count:
            return {"whole": values}

        # Round to thousandths, and check whether that loses anything.
        thousandths = pc.floor(pc.add(pc.multiply(values, THOUSAND), 0.5))
        has_further_decimals = pc.not_equal(pc.divide(thousandths, THOUSAND), values).true_count > 0
        if not (has_further_decimals or columns.reaches(thousandths, SMALL)):
            return {"thousandths": thousandths}

        state = _split(values)

        # These two parts only record that the sum may be approximate: digits were lost, or `whole` may get too large.
        if "rest" in state:
            state["long_numbers"] = pc.not_equal(state["rest"], 0.0).cast(pa.float64())
        if is_large:
            state["magnitude"] = pc.abs(values)
        return state

    def add_repeated(self, values: Column, counts: Column) -> State:
        """Like `add`, for values that each occur `counts` times.

        The products are as exact as repeated sums would be.
        """
        state = self.add(values)
        for part, cells in state.items():
            if part == "fraction":  # Arrow wants the digits of both factors to be fewer than those of the product
                factors = counts.cast(pa.decimal128(19, 0)).cast(pa.decimal128(18, 0))
                state[part] = pc.multiply(cells.cast(pa.decimal128(19, 0)), factors)
            else:
                state[part] = pc.multiply(cells, counts)
        return state

    def finish(self, state: State, finishing: Finishing) -> Column:
        """Return the sum of each group, and flag the column as approximate if any sum may have lost digits."""
        totals = self.totals(state)

        # Split the totals again as if they were input. That shows whether one has more digits than a float keeps.
        state_of_totals = self.add(columns.finite(totals))
        has_long_numbers = columns.reaches(state["long_numbers"], 1) or "rest" in state_of_totals
        if has_long_numbers or self.is_too_large(state) or _has_lost_digits(state, state_of_totals):
            finishing.mark_approximate()
        return totals

    def result_of(self, state: ExactSum) -> float:
        return state.number

    def is_approximate(self, state: ExactSum) -> bool:
        has_lost_digits = _split_number(state.number) != (state.units, 0)
        return state.long_numbers > 0 or state.is_too_large or has_lost_digits

    @staticmethod
    def is_too_large(state: State) -> bool:
        """`ExactSum.is_too_large` for any group."""
        return columns.has_huge(state["magnitude"]) or columns.has_huge(state["thousandths"])

    @staticmethod
    def totals(state: State, counts: Column | None = None) -> Column:
        """Combine the parts of each group's state into its sum, or into its mean if `counts` are given.

        The parts are combined exactly and rounded to a float only once, because rounding twice could miss the nearest
        float. A group without values gives null.
        """
        # A sum is `whole` + `thousandths` / 1,000 + `fraction` (in units of 10**-DECIMALS), which are exact, + `rest`.
        has_values = pc.or_(state["whole"].is_valid(), state["thousandths"].is_valid())
        whole = state["whole"].cast(pa.float64()).fill_null(0.0)
        thousandths = state["thousandths"].fill_null(0.0)
        has_fractions = state["fraction"].null_count < len(whole)
        divisors = pa.scalar(1.0) if counts is None else pc.max_element_wise(counts.cast(pa.float64()), 1.0)

        # Fractions and large sums need decimal arithmetic. Otherwise the total in thousandths is an exact float, and a
        # single division is the only rounding.
        if has_fractions or columns.reaches(whole, EXACT_FLOATS / 2 / THOUSAND):
            exact = _exact(state)
            if counts is not None:
                exact = pc.divide(exact.cast(pa.decimal256(50, DECIMALS)), divisors.cast(pa.decimal256(20, 0)))
            totals = exact.cast(pa.string()).cast(pa.float64())  # Arrow's direct cast would round twice
        else:
            totals = pc.divide(pc.add(pc.multiply(whole, THOUSAND), thousandths), pc.multiply(divisors, THOUSAND))
        return columns.only(pc.add(totals, pc.divide(state["rest"].fill_null(0.0), divisors)), has_values)


def _split_number(number: float) -> tuple[int, float]:
    """Round a number to DIGITS significant digits. Return that in units of 10**-DECIMALS, and the rounding error."""
    if not abs(number) < EXACT_FLOATS:  # also for NaN
        return 0, number
    if number == int(number):
        return int(number) * _ONE, 0.0

    # The digits that the whole part leaves are for decimals: 123.456 has 3 whole digits, so its scale is 10**12.
    whole_digits = math.floor(math.log10(abs(number)) - LOG_ERROR) + 1
    scale: int = 10 ** min(max(DIGITS - whole_digits, 0), DECIMALS)
    scaled = round(number * scale)
    return scaled * (_ONE // scale), number - scaled / scale


def _split(values: Column) -> State:
    """Split a column of numbers into `whole` parts, `fraction`s in units of 10**-DECIMALS, and `rest`s.

    Each number is first rounded to DIGITS significant digits. `rest` is the error of that rounding, and is left out if
    it is zero for all numbers.
    """
    # A number that is too large to be exact counts as 0 here, and so ends up entirely in `rest`.
    magnitudes = pc.abs(values)
    fitting = pc.if_else(pc.less(magnitudes, float(EXACT_FLOATS)), values, 0.0)

    # Find how many decimals each number keeps: DIGITS minus its digits before the point, from 0 to DECIMALS. `scale`
    # shifts those decimals before the point, and `to_units` converts them to units of 10**-DECIMALS.
    logarithms = pc.log10(pc.add(magnitudes, sys.float_info.min))  # 0 has no logarithm
    exponents = pc.floor(pc.subtract(logarithms, LOG_ERROR))
    wanted = pc.subtract(DIGITS - 1.0, exponents).cast(pa.int64(), safe=False)
    decimals = pc.if_else(pc.less(wanted, 0), 0, pc.if_else(pc.greater(wanted, DECIMALS), DECIMALS, wanted))
    scale = pa.array([10.0**power for power in range(DECIMALS + 1)]).take(decimals)
    to_units = pa.array([10 ** (DECIMALS - power) for power in range(DECIMALS + 1)]).take(decimals)

    # After the rounding every step is exact, because its result is an integer that its type can hold.
    scaled = pc.round(pc.multiply(fitting, scale))
    whole = pc.trunc(fitting)
    fraction = pc.multiply(pc.subtract(scaled, pc.multiply(whole, scale)).cast(pa.int64(), safe=False), to_units)
    state = {"whole": whole, "fraction": fraction.cast(pa.decimal128(38, 0))}
    rest = pc.subtract(values, pc.divide(scaled, scale))
    if pc.not_equal(rest, 0.0).true_count:
        state["rest"] = rest
    return state


def _exact(state: State) -> Column:
    """Add up the parts `whole`, `thousandths` and `fraction` of each state as an exact Arrow decimal."""
    total = pa.scalar(0, pa.decimal256(1, 0))
    for part, decimals in ("whole", 0), ("thousandths", 3), ("fraction", DECIMALS):
        if part in state:
            integers = state[part].fill_null(0).cast(pa.decimal256(38, 0))
            # `view` reinterprets the integer with a decimal point, so 1500 with 3 decimals is 1.500, without rounding.
            total = pc.add(total, integers.view(pa.decimal256(38, decimals)))
    return total


def _has_lost_digits(state: State, state_of_totals: State) -> bool:
    """True if a sum has more digits than the float that shows it, although that float looks short."""
    has_fractions = state["fraction"].null_count < len(state["fraction"])
    return bool(has_fractions and pc.not_equal(_exact(state), _exact(state_of_totals)).true_count)
