"""The aggregate `sum`. It adds decimals as they are written, so 0.1 + 0.2 - 0.3 is 0, in any order.

A float stands for exactly one decimal of up to 15 significant digits. Each number is split into its whole part and its
fraction in units of 10**-18, and both are added as integers. What is left of a number with more digits is added as a
float, and makes the sum approximate.
"""

import math
from collections.abc import Mapping
from typing import Any, ClassVar, Self

from common.query.arrow.lazy import Column, columns, pa, pc
from common.query.functions.base import Accumulator, Finishing, State, StateAggregate
from common.query.tree import EXACT_FLOATS

DIGITS = 15  # significant ones that every float keeps
DECIMALS = 18  # that are added exactly
SMALL = 2**32  # millions of whole numbers below this add up to less than EXACT_FLOATS
USUAL_DECIMALS = 9  # are tried first, which saves finding the decimals of each number


_ONE: int = 10**DECIMALS


class Total(Accumulator):
    """The state of Sum for single numbers.

    Attributes:
        units: the whole parts and the fractions together, in units of 10**-DECIMALS.
        rest, doubt: as in Sum.
    """

    units = 0
    rest = 0.0
    doubt = 0.0

    def add(self, number: float, count: int = 1) -> None:
        self.count += count
        units, rest = _split_number(number)
        self.units += units
        self.rest += rest
        self.doubt += 1 if rest else abs(number) / EXACT_FLOATS

    def add_state(self, state: Mapping[str, Any]) -> None:
        """Take in the state that Sum has for one group, with its cells as Python's numbers. It has no count."""
        self.units += int(state.get("whole") or 0) * _ONE + int(state.get("fraction") or 0)
        self.rest += state.get("rest") or 0.0
        self.doubt += state.get("doubt") or 0.0

    def merge(self, other: Self) -> None:
        self.count += other.count
        self.units += other.units
        self.rest += other.rest
        self.doubt += other.doubt

    @property
    def number(self) -> float:
        """The float that is nearest to the sum."""
        return self.units / _ONE + self.rest  # Python rounds a quotient of integers only once


class Sum(StateAggregate):
    """Adds up numbers.

    The parts of its state are the `whole` parts, the `fraction`s, the `rest` of long numbers, and the `doubt`. That
    reaches 1 with any rest, or if the whole parts are so large that their sum may have been rounded.
    """

    name = "sum"
    usage = "sum(x)"
    summary = "the sum of the numbers; exact for decimals of up to 15 digits, and else marked as approximate"
    example = "| stats sum(took) by host"
    when_quiet: ClassVar[float | None] = 0
    ignores_zeros = True
    merges = dict.fromkeys(("whole", "fraction", "rest", "doubt"), "sum")
    accumulator: ClassVar[type[Accumulator]] = Total

    def add(self, values: Column) -> State:
        largest = columns.largest_magnitude(values)
        if largest < SMALL and not pc.not_equal(pc.trunc(values), values).true_count:
            return {"whole": values}
        if largest < 10 ** (DIGITS - USUAL_DECIMALS):
            state = _split(values, pa.scalar(USUAL_DECIMALS, pa.int64()))
            if "rest" not in state:
                return state
        state = _split(values, _decimals_of(values))
        if largest >= SMALL or "rest" in state:
            has_rest = pc.not_equal(state.get("rest", 0.0), 0.0).cast(pa.float64())
            state["doubt"] = pc.add(pc.divide(pc.abs(state["whole"]), float(EXACT_FLOATS)), has_rest)
        return state

    def finish(self, state: State, finishing: Finishing) -> Column:
        totals = self.totals(state)
        if (pc.max(state["doubt"]).as_py() or 0) >= 1 or "rest" in self.add(columns.finite(totals)):
            finishing.mark_approximate()
        return totals

    def result_of(self, state: Total) -> float:
        return state.number

    def is_approximate(self, state: Total) -> bool:
        _, rest = _split_number(state.number)
        return state.doubt >= 1 or rest != 0

    @staticmethod
    def totals(state: State) -> Column:
        """The float that is nearest to each sum."""
        totals = state["whole"].cast(pa.float64())
        if state["fraction"].null_count < len(totals):
            fractions = state["fraction"].fill_null(0).view(pa.decimal128(38, DECIMALS))
            exact = pc.add(totals.cast(pa.decimal256(30, 0)), fractions.cast(pa.decimal256(38, DECIMALS)))
            totals = exact.cast(pa.string()).cast(pa.float64())  # Arrow's direct cast would round twice
        return pc.add(totals, state["rest"].fill_null(0.0))


def _split_number(number: float) -> tuple[int, float]:
    """`_split` for one number: its units of 10**-DECIMALS, and its rest."""
    if not abs(number) < EXACT_FLOATS:  # also for NaN
        return 0, number
    if number == int(number):
        return int(number) * _ONE, 0.0
    whole_digits = math.floor(math.log10(abs(number))) + 1
    scale: int = 10 ** min(max(DIGITS - whole_digits, 0), DECIMALS)
    scaled = round(number * scale)
    return scaled * (_ONE // scale), number - scaled / scale


def _decimals_of(values: Column) -> Column:
    """How many decimals each number can have within DIGITS."""
    magnitudes = pc.max_element_wise(pc.abs(values), 10.0**-DECIMALS)
    whole_digits = pc.add(pc.floor(pc.log10(magnitudes)), 1.0).cast(pa.int64())
    return pc.min_element_wise(pc.max_element_wise(pc.subtract(DIGITS, whole_digits), 0), DECIMALS)


def _split(values: Column, decimals: Column) -> State:
    """The parts of some numbers, each rounded to so many decimals. `rest` is left out if that changes none of them."""
    scale = pc.power(10, decimals)
    float_scale = scale.cast(pa.float64(), safe=False)  # powers of ten are exact up to 10**22
    fitting = pc.if_else(pc.less(pc.abs(values), float(EXACT_FLOATS)), values, 0.0)
    scaled = pc.round(pc.multiply(fitting, float_scale))
    units = scaled.cast(pa.int64())
    whole = pc.divide(units, scale)
    fraction = pc.multiply(pc.subtract(units, pc.multiply(whole, scale)), pc.power(10, pc.subtract(DECIMALS, decimals)))
    state = {"whole": whole.cast(pa.float64()), "fraction": fraction.cast(pa.decimal128(38, 0))}
    rest = pc.subtract(values, pc.divide(scaled, float_scale))
    if pc.not_equal(rest, 0.0).true_count:
        state["rest"] = rest
    return state
