"""Time limits for the property tests, and short failure reports for `compaction/`."""

from unittest.mock import patch

import pytest
from hypothesis import Verbosity, settings
from hypothesis.reporting import with_reporter

pytest.register_assert_rewrite(
    "tests.property.cluster_target",
    "tests.property.compaction.cases",
    "tests.property.engine_stream",
    "tests.property.engine_target",
    "tests.property.server_views",
    "tests.property.store_machine",
)

# Hypothesis limits its own work. This timeout only catches an endless loop.
_LIMIT_S = 3600.0
_SHRINKING = "hypothesis.internal.conjecture.engine.MAX_SHRINKING_SECONDS"
_LAW_SHRINKING_S = 40  # a traced server takes half a second per attempt


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if item.nodeid.startswith("tests/property/"):
            item.add_marker(pytest.mark.timeout(_LIMIT_S))


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function):
    """Replace a traceback with a counterexample."""
    from tests.property.reports import (
        SHRINKING_S,
        TRACE,
        Counterexample,
        drawn_example,
        traced_report,
    )

    TRACE.reports.clear()
    is_ours = pyfuncitem.path.parent.name == "compaction"
    limit_s = _LAW_SHRINKING_S if "laws" in pyfuncitem.path.name else SHRINKING_S
    is_verbose = settings().verbosity in (Verbosity.verbose, Verbosity.debug)
    if not is_ours or is_verbose or pyfuncitem.config.getoption("fulltrace"):
        return (yield)
    TRACE.entries.clear()
    try:
        # Silence Hypothesis, which asks for a bug report when shrinking times out.
        with patch(_SHRINKING, limit_s), with_reporter(lambda text: None):
            return (yield)
    except Counterexample as found:
        report = "\n".join([str(found), *drawn_example(found)])
    except (Exception, pytest.fail.Exception) as error:
        if not TRACE.entries:
            raise
        report = traced_report(pyfuncitem.originalname, error)
    pytest.fail(report, pytrace=False)
