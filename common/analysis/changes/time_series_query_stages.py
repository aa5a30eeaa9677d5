"""Builds the query stages that count lines over time, and return each group's whole time series in a single row.

The report of changes sends these stages. Nodes recognise them, and answer from their stored counts where they can.
"""

PACKING_BASE = 10**12  # A step and its count travel as one number: step * PACKING_BASE + count.
ORIGIN_STEPS = 512  # Steps are numbered from a multiple of this, so that neighbouring days share one plan.


def origin_of(start_ms: int, step_ms: int) -> int:
    """The step, counted from 1970, that gets the number 0 for a range with this start."""
    return start_ms // step_ms // ORIGIN_STEPS * ORIGIN_STEPS


def stages(by: str, step_ms: int, origin: int) -> str:
    """Return the stages that count the lines in each time step, for each group of the dimensions `by`.

    A resulting row has the dimensions, three lists with an item for each non-empty step, and the total `lines`.
    `firsts` and `lasts` are the times of a step's first and last line. `counts` packs the step's number, counted from
    `origin`, with its count. The function `values` sorts, so all three lists are in the same order.
    """
    return (
        f"| stats count() as n, min(@time) as oldest, max(@time) as newest by {by}, @time"
        f" | math (floor(oldest / {step_ms}) - {origin}) * {PACKING_BASE} + n as packed"
        f" | stats values(oldest) as firsts, values(newest) as lasts, values(packed) as counts, sum(n) as lines by {by}"
    )
