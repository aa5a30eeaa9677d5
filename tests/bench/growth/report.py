"""Prints the results, the worst first."""

import click

from tests.bench.growth.plan import NOT_TIMED
from tests.bench.growth.rounds import LARGE, MOST_GROWTH, MOST_RATIO, OURS, SMALL, THEIRS

LEGEND = f"""
Times are medians of the CPU time in ms. `small` and `large` are those of server and command together, and `growth` is
their quotient. The next columns are for the large size: the shares of server and command, the first round alone, the
wall-clock time, and peak memory. `ratio` is this checkout's time divided by the other's, and `its growth` the other's.
`!` marks a growth above {MOST_GROWTH} or a ratio above {MOST_RATIO}. Those come first, then the longest times.
With few rounds on a busy machine, a ratio can be off by a quarter or more. Repeat such a work, as in
`make growth OPTIONS='--only "screen Errors" --rounds 20'`. If it still has one round, run that command several times.
"""
COLUMNS = ("small", "large", "growth", "server", "command", "first", "wall", "server MB", "command MB", "rounds")
COMPARISON = ("ratio small", "ratio large", "its growth")
WIDTH = 7


def show(results, *, is_compared):
    click.echo(LEGEND)
    columns = COLUMNS + COMPARISON if is_compared else COLUMNS
    _show_row(columns, columns, "work")
    timed = [result for result in results if result.name and result.has(OURS)]
    for result in sorted(timed, key=lambda result: (max(result.excess, 1), result.median("cpu_s", LARGE)))[::-1]:
        _show_row(columns, _cells(result), result.name)
    click.echo()
    for reason, names in NOT_TIMED.items():
        click.echo(f"not timed, {reason}: {', '.join(names)}")
    for side, title in ((THEIRS, "the other checkout lacks or fails"), (OURS, "FAILED")):
        for result in results:
            if failure := result.failures.get((side, SMALL)) or result.failures.get((side, LARGE)):
                click.echo(f"{title}: {result.name or 'a preparation'}: {failure}")


def _cells(result):
    costs = result.costs[OURS, LARGE]
    cells = [
        *(_ms(result.median("cpu_s", size)) for size in (SMALL, LARGE)),
        _marked(result.growth(), MOST_GROWTH, 1),
        *(_ms(result.median(part, LARGE)) for part in ("server_s", "command_s")),
        _ms(costs[0].cpu_s),
        _ms(result.median("wall_s", LARGE)),
        f"{result.server_mb[OURS, LARGE]:.0f}",
        f"{max(cost.command_mb for cost in costs):.0f}",
        len(costs),
    ]
    if result.has(THEIRS):
        cells += [_marked(result.ratio(size), MOST_RATIO, 2) for size in (SMALL, LARGE)]
        cells.append(f"{result.growth(THEIRS):.1f}")
    return cells


def _show_row(columns, cells, name):
    cells = [*cells, *[""] * (len(columns) - len(cells))]
    texts = [f"{cell:>{max(WIDTH, len(column))}}" for column, cell in zip(columns, cells, strict=True)]
    click.echo(f"{' '.join(texts)}  {name}")


def _ms(seconds):
    return f"{1_000 * seconds:.{1 if 0 < seconds < 0.1 else 0}f}"


def _marked(number, limit, digits):
    return f"{'!' if number > limit else ''}{number:.{digits}f}"
