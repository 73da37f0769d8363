"""How well one run of a history predicts another."""

from dataclasses import dataclass, field
from statistics import mean, median

from miniet.common.units import MIB

LARGE_MOVE = 10 * MIB


@dataclass
class Score:
    errors: list[float] = field(default_factory=list)
    in_range: list[bool] = field(default_factory=list)
    wrong_moves: list[bool] = field(default_factory=list)
    """For each large move, whether it is wrong."""
    collection_ratios: list[float] = field(default_factory=list)
    """For each member at the end of each run."""

    def add(self, predicted, measured):
        earlier = {}
        for shown, real in zip(predicted, measured, strict=True):
            pairs = {name: (shown[name], real[name]) for name in shown.keys() & real}
            for name, (ours, theirs) in pairs.items():
                self.errors.append(abs(ours.rss / theirs.rss - 1))
                self.in_range.append(ours.low <= theirs.rss <= ours.high)
                if before := earlier.get(name):
                    moves = ours.rss - before[0].rss, theirs.rss - before[1].rss
                    small, large = sorted(moves, key=abs)
                    if abs(large) >= LARGE_MOVE:
                        self.wrong_moves.append(small / large < 0.25)
            earlier = pairs
        self.collection_ratios += [
            ours.collections / theirs.collections for ours, theirs in earlier.values()
        ]

    @property
    def median_error(self):
        return median(self.errors)

    @property
    def close_share(self):
        return mean(error <= 0.2 for error in self.errors)

    def __str__(self):
        ratios, moves = self.collection_ratios, self.wrong_moves
        text = (
            f"{len(self.errors)} readings, median error {self.median_error:.1%}, "
            f"{self.close_share:.1%} within 20%; {sum(moves)} of "
            f"{len(moves)} large moves wrong ({mean(moves):.1%}); "
            f"{median(ratios):.2f} times the collections, "
            f"{mean(1 / 1.5 <= each <= 1.5 for each in ratios):.0%} within 1.5"
        )
        return text + f"; {mean(self.in_range):.1%} in range" * any(self.in_range)
