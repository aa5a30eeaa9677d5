"""The stages that count lines over time, in one row for each group. Changes sends them, and nodes recognise them."""

PACKING_BASE = 10**12  # A step and its count travel as one number: step * PACKING_BASE + count.
ORIGIN_STEPS = 512  # Steps are numbered from a multiple of this, so that neighbouring days share one plan.


def origin_of(start_ms: int, step_ms: int) -> int:
    """The step, counted from 1970, that gets the number 0 for a range with this start."""
    return start_ms // step_ms // ORIGIN_STEPS * ORIGIN_STEPS


def stages(by: str, step_ms: int, origin: int) -> str:
    """A row has the dimensions `by`, the lists `firsts`, `lasts` and `counts` of its non-empty steps, and its `lines`.

    `values` sorts, so the three lists are in the same order.
    """
    return (
        f"| stats count() as n, min(@time) as oldest, max(@time) as newest by {by}, @time"
        f" | math (floor(oldest / {step_ms}) - {origin}) * {PACKING_BASE} + n as packed"
        f" | stats values(oldest) as firsts, values(newest) as lasts, values(packed) as counts, sum(n) as lines by {by}"
    )
