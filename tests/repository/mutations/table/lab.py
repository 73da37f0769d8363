"""lab: a prediction never repeats the measurement beside it."""

from functools import partial

from tests.repository.mutations.mutation import Mutation

_copy = partial(Mutation, tests=("tests/unit/tools/lab/test_predictions.py",))

MUTATIONS = (
    _copy(
        name="lab/copies-mapped-size",
        breaks="the measured size of the mapped backend is shown as its prediction",
        file="miniet/tools/lab/record.py",
        old="step_capture(model, blind,",
        new="step_capture(model, capture,",
    ),
    _copy(
        name="lab/copies-heap-growth",
        breaks="the measured growth of etcd's heap is shown as its prediction",
        file="miniet/tools/lab/costs.py",
        old="Cost(predicted, _growth(others, whole),",
        new="Cost(_growth(others, whole), _growth(others, whole),",
    ),
    _copy(
        name="lab/copies-rss",
        breaks="the case study shows the measured RSS as its prediction",
        file="miniet/tools/lab/scenarios/case_study.py",
        old="return stage.prediction.resident.likely if",
        new="return stage.capture.process.resident_bytes if",
    ),
)
