"""Predict etcd's memory usage from counts of its entries, keys, leases and watchers.

    Counts ──► live heap per component ──► live heap ──► heap in use ──► RSS
               size classes, slices        sum            GC, spans       mapped pages,
               and maps of Go                                            freed heap kept

Counts mean the same in Python and in Go. Python object sizes are never an input.
Every result is a `Band` with a low, a likely and a high value. If the individual
requests are known, `simulation` replays them one by one instead.

    profiles      etcd releases, each with the Go version that builds it
    calibration   fitted constants, with their data and residuals
    history       buffer capacity and stale data retained from earlier load
    live_heap     counts -> bytes, one function per component
    process       live heap -> heap in use, mapped pages, RSS
    go_model      `GoModel`: the complete model, advanced one capture at a time
    simulation    requests -> RSS, with Go's `collector` and bbolt's `bolt_file`
    raft_log      the log's length under given flags, and the lowest safe flags
    limit         the container memory limit that a member needs
    workload_limit   the memory limit for all stages of a workload
    captured      the model for a `Capture`, in which some counts may be unknown
    planned_member, workload   the counts that a workload would produce
"""

from miniet.memory.predict.captured import (
    limit_of,
    model_of,
    predict_capture,
    step_capture,
    under_release,
)
from miniet.memory.predict.go_model import GoModel
from miniet.memory.predict.limit import MemoryLimit, memory_limit
from miniet.memory.predict.prediction import Band, Prediction
from miniet.memory.predict.profiles import Profile, profile_of
from miniet.memory.predict.workload import Workload

__all__ = [
    "Band",
    "GoModel",
    "MemoryLimit",
    "Prediction",
    "Profile",
    "Workload",
    "limit_of",
    "memory_limit",
    "model_of",
    "predict_capture",
    "profile_of",
    "step_capture",
    "under_release",
]
