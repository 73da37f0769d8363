"""Fit costs per connection, stream and watcher by least squares."""

from collections.abc import Sequence
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Fit:
    """The result of a fit."""

    weights: tuple[float, ...]
    """The cost of each kind of item."""
    worst: float
    """The largest relative error of any fitted sum."""


def fit(rows: Sequence[Sequence[float]], sums: Sequence[float]) -> Fit | None:
    """Fit weights w so that `row . w` approximates each sum, by relative error.

    Every equation is divided by its sum, so that small and large sums count equally.
    Equations with a sum of 0 or less are left out.

    Returns:
        None if the rows do not determine the weights.
    """
    known = [(row, total) for row, total in zip(rows, sums, strict=True) if total > 0]
    if not known:
        return None
    scaled = [[part / total for part in row] for row, total in known]
    width = len(rows[0])
    # Normal equations: (A^T A) w = A^T 1.
    matrix = [
        [
            *(sum(row[i] * row[j] for row in scaled) for j in range(width)),
            sum(row[i] for row in scaled),
        ]
        for i in range(width)
    ]
    weights = _solve(matrix)
    if weights is None:
        return None
    errors = (
        abs(sum(part * weight for part, weight in zip(row, weights, strict=True)) - 1)
        for row in scaled
    )
    return Fit(tuple(weights), max(errors))


def _solve(matrix: list[list[float]]) -> list[float] | None:
    """Solve linear equations by Gauss-Jordan elimination with pivoting.

    The last column of the matrix is the right side. Returns None if it is singular.
    """
    size = len(matrix)
    scale = max(abs(matrix[i][i]) for i in range(size))
    for column in range(size):
        pivot = max(range(column, size), key=lambda row: abs(matrix[row][column]))
        if abs(matrix[pivot][column]) <= 1e-12 * scale:
            return None
        matrix[column], matrix[pivot] = matrix[pivot], matrix[column]
        head = matrix[column]
        for row in range(size):
            if row != column:
                factor = matrix[row][column] / head[column]
                matrix[row] = [
                    a - factor * b for a, b in zip(matrix[row], head, strict=True)
                ]
    return [matrix[row][size] / matrix[row][row] for row in range(size)]
