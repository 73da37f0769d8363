"""Build the bar charts that open an experiment's report."""

from collections.abc import Iterable, Sequence

from miniet.report.chart import Chart, Series
from miniet.tools.lab.costs import Cost

PREDICTED = "etcd, predicted"


def bar_charts(
    title: str, categories: Iterable[str], series: Iterable[Series], note: str = ""
) -> list[Chart]:
    """Return a bar chart of sizes, omitting empty series; [] if all are empty."""
    known = tuple(each for each in series if set(each.values) - {None})
    if not known:
        return []
    return [Chart(title=title, categories=tuple(categories), series=known, note=note)]


def cost_charts(title: str, rows: Sequence[tuple[str, Cost]]) -> list[Chart]:
    """Return a bar chart of the measured and predicted bytes of each row."""
    if not rows:
        return []
    costs = [cost for _, cost in rows]
    series = (
        Series(f"{costs[0].server}, measured", tuple(cost.measured for cost in costs)),
        Series(PREDICTED, tuple(cost.predicted for cost in costs), is_predicted=True),
    )
    return bar_charts(title, (name for name, _ in rows), series)
