"""Keeps released import paths and names working.

A module or package that moved as a whole needs a row in `ALIASES`. Its old path emits
no warning, which would fail the tests of users who run `-W error`. Everything else
emits a `DeprecationWarning`:

- A module that was split or replaced needs a row in `MOVED_MODULES`, and no stub file.
- A name that moved or was renamed needs a row in `MOVED_NAMES`. If its old module
  still exists, that module ends with `keep_old_names(globals())`.
- A name without a replacement moves to `miniet.retired`.
- A renamed argument uses `renamed_arguments`. Anything else calls `warn`.
"""

import sys
import warnings
from collections.abc import Callable
from functools import wraps
from importlib import import_module
from operator import attrgetter
from pkgutil import resolve_name
from typing import Any, NoReturn

ALIASES: dict[str, str] = {
    "miniet.deprecated": "miniet.compat.deprecated",
    "miniet.importing": "miniet.compat.importing",
    "miniet.quantities": "miniet.common.units",
    "miniet.checksum": "miniet.common.checksum",
    "miniet.commands": "miniet.common.commands",
    "miniet.compiled": "miniet.common.compiled",
    "miniet.dict_like": "miniet.common.dict_like",
    "miniet.directories": "miniet.common.directories",
    "miniet.keys": "miniet.common.keys",
    "miniet.protowire": "miniet.common.protowire",
    "miniet.schema": "miniet.common.schema",
    "miniet.steps": "miniet.common.steps",
    "miniet.system": "miniet.common.system",
    "miniet.terminal": "miniet.common.terminal",
    "miniet.units": "miniet.common.units",
    "miniet.version": "miniet.common.version",
    "miniet.yaml_loader": "miniet.common.yaml_loader",
    "miniet.node_estimate": "miniet.node.estimate",
    "miniet.node_events": "miniet.node.events",
    "miniet.node_limits": "miniet.node.limits",
    "miniet.node_requests": "miniet.node.requests",
    "miniet.node_settings": "miniet.node.settings",
    "miniet.demo.toy_node": "miniet.node.grpc_server",
    "miniet.datadir": "miniet.memory.datadir",
    "miniet.inspection": "miniet.memory.inspection",
    "miniet.predict": "miniet.memory.predict",
    "miniet.cluster": "miniet.embedded.cluster",
    "miniet.doctor.client_findings": "miniet.diagnosis.doctor.findings.client",
    "miniet.doctor.container_findings": "miniet.diagnosis.doctor.findings.container",
    "miniet.doctor.file_findings": "miniet.diagnosis.doctor.findings.file",
    "miniet.doctor.go_findings": "miniet.diagnosis.doctor.findings.go",
    "miniet.doctor.health_findings": "miniet.diagnosis.doctor.findings.health",
    "miniet.doctor.operation_findings": "miniet.diagnosis.doctor.findings.operation",
    "miniet.doctor.period_findings": "miniet.diagnosis.doctor.findings.period",
    "miniet.doctor.process_findings": "miniet.diagnosis.doctor.findings.process",
    "miniet.doctor.raft_findings": "miniet.diagnosis.doctor.findings.raft",
    "miniet.doctor.release_findings": "miniet.diagnosis.doctor.findings.release",
    "miniet.doctor.storage_findings": "miniet.diagnosis.doctor.findings.storage",
    "miniet.doctor": "miniet.diagnosis.doctor",
    "miniet.evidence": "miniet.diagnosis.evidence",
    "miniet.report": "miniet.diagnosis.report",
    "miniet.view": "miniet.diagnosis.view",
    "miniet.demo": "miniet.tools.demo",
    "miniet.explore": "miniet.tools.explore",
    "miniet.lab": "miniet.tools.lab",
}
"""Each old path, and its new one. A package's row covers all of its modules."""

MOVED_MODULES: dict[str, list[str]] = {
    "miniet.backend.schema": ["miniet.common.schema"],
    "miniet.cluster.gate": ["miniet.embedded.gate"],
    "miniet.cluster.gate_faults": ["miniet.embedded.gate_faults"],
    "miniet.cluster.gates": ["miniet.embedded.gates"],
    "miniet.engine.parts": ["miniet.engine.engine"],
    "miniet.lab.child": [
        "miniet.embedded.cluster.member",
        "miniet.embedded.cluster.ports",
    ],
    "miniet.memory.accounts": ["miniet.retired"],
    "miniet.raft.membership": ["miniet.raft.configuration"],
    "miniet.report.findings": ["miniet.diagnosis.doctor.diagnosis"],
    "miniet.server.async_server": [
        "miniet.embedded.async_server",
        "miniet.server.node",
    ],
    "miniet.server.server": ["miniet.embedded.server", "miniet.embedded.async_server"],
    "miniet.server.bootstrap": ["miniet.server.member.bootstrap"],
    "miniet.server.calls": ["miniet.server.rpc.calls"],
    "miniet.server.clients": ["miniet.server.transport.clients"],
    "miniet.server.command_line": ["miniet.server.settings.command_line"],
    "miniet.server.config": ["miniet.server.settings.config"],
    "miniet.server.convert": ["miniet.server.services.convert"],
    "miniet.server.descriptors": ["miniet.server.transport.descriptors"],
    "miniet.server.driver": ["miniet.server.member.driver"],
    "miniet.server.durations": ["miniet.server.settings.durations"],
    "miniet.server.flags": ["miniet.server.settings.flag"],
    "miniet.server.health": ["miniet.server.services.health"],
    "miniet.server.http_protocol": ["miniet.server.transport.http_protocol"],
    "miniet.server.identity": ["miniet.server.settings.identity"],
    "miniet.server.kv": ["miniet.server.services.kv"],
    "miniet.server.lease": ["miniet.server.services.lease"],
    "miniet.server.log_store": ["miniet.server.member.log_store"],
    "miniet.server.maintenance": ["miniet.server.services.maintenance"],
    "miniet.server.memory": [
        "miniet.server.member.memory",
        "miniet.server.member.tracing",
    ],
    "miniet.server.memory_metrics": ["miniet.server.http.memory_metrics"],
    "miniet.server.memory_service": ["miniet.server.services.memory"],
    "miniet.server.methods": ["miniet.server.rpc.method"],
    "miniet.server.metric_sources": ["miniet.server.http.metric_table"],
    "miniet.server.metrics": ["miniet.server.http.metrics"],
    "miniet.server.metrics_page": ["miniet.server.http.metrics_page"],
    "miniet.server.open_calls": [
        "miniet.server.transport.open_call",
        "miniet.server.transport.stream_call",
        "miniet.server.transport.unary_call",
    ],
    "miniet.server.pages": ["miniet.server.http.pages"],
    "miniet.server.port": ["miniet.server.transport.port"],
    "miniet.server.recorders": ["miniet.server.rpc.recorders"],
    "miniet.server.rpc_errors": ["miniet.server.rpc.rpc_errors"],
    "miniet.server.service": ["miniet.server.services.service"],
    "miniet.server.statistics": ["miniet.server.rpc.statistics"],
    "miniet.server.tls": ["miniet.server.transport.tls"],
    "miniet.server.urls": ["miniet.server.settings.urls"],
    "miniet.server.watch": ["miniet.server.services.watch"],
    "miniet.server.wire_protocol": ["miniet.server.transport.wire_protocol"],
    "miniet.server.wire_server": ["miniet.server.transport.wire_server"],
    "miniet.watch.collected": ["miniet.watch.watchable_store"],
    "miniet.wire.budget": ["miniet.wire.token_bucket"],
    "miniet.records": ["dataclasses"],
    "miniet.report.case": [
        "miniet.diagnosis.doctor.case",
        "miniet.diagnosis.doctor.finding",
    ],
    "miniet.report.health_findings": [
        "miniet.diagnosis.doctor.findings.health",
        "miniet.diagnosis.doctor.remedies",
    ],
    "miniet.report.client_findings": ["miniet.diagnosis.doctor.findings.client"],
    "miniet.report.diagnosis": ["miniet.diagnosis.doctor.diagnosis"],
    "miniet.report.file_findings": ["miniet.diagnosis.doctor.findings.file"],
    "miniet.report.process_findings": ["miniet.diagnosis.doctor.findings.process"],
    "miniet.report.storage_findings": ["miniet.diagnosis.doctor.findings.storage"],
    "miniet.report.units": ["miniet.common.units"],
    "miniet.client.capture": ["miniet.diagnosis.evidence.endpoint.capture"],
    "miniet.client.etcd_counts": ["miniet.diagnosis.evidence.endpoint.etcd_counts"],
    "miniet.client.etcd_flags": ["miniet.diagnosis.evidence.etcd_flags"],
    "miniet.client.etcd_log": ["miniet.diagnosis.evidence.endpoint.raft_log"],
    "miniet.client.etcd_payload": ["miniet.diagnosis.evidence.traffic"],
    "miniet.client.etcd_process": ["miniet.diagnosis.evidence.node.etcd_process"],
    "miniet.client.etcd_reader": ["miniet.diagnosis.evidence.endpoint.etcd_reader"],
    "miniet.client.etcd_server": ["miniet.diagnosis.evidence.endpoint.etcd_server"],
    "miniet.client.go_heap": ["miniet.diagnosis.evidence.endpoint.go_heap"],
    "miniet.client.go_profile": ["miniet.diagnosis.evidence.profiles.components"],
    "miniet.client.health": ["miniet.diagnosis.evidence.endpoint.health"],
    "miniet.client.key_pages": ["miniet.diagnosis.evidence.endpoint.key_pages"],
    "miniet.client.key_walk": ["miniet.diagnosis.evidence.endpoint.key_walk"],
    "miniet.client.metrics": ["miniet.diagnosis.evidence.metrics"],
    "miniet.client.pages": ["miniet.diagnosis.evidence.endpoint.pages"],
    "miniet.client.samples": ["miniet.diagnosis.evidence.endpoint.samples"],
    "miniet.evidence.capture": ["miniet.diagnosis.evidence.endpoint.capture"],
    "miniet.evidence.documents": ["miniet.diagnosis.evidence.formats.documents"],
    "miniet.evidence.etcd_counts": ["miniet.diagnosis.evidence.endpoint.etcd_counts"],
    "miniet.evidence.etcd_log": ["miniet.diagnosis.evidence.endpoint.raft_log"],
    "miniet.evidence.etcd_payload": ["miniet.diagnosis.evidence.traffic"],
    "miniet.evidence.etcd_process": ["miniet.diagnosis.evidence.node.etcd_process"],
    "miniet.evidence.etcd_reader": ["miniet.diagnosis.evidence.endpoint.etcd_reader"],
    "miniet.evidence.etcd_server": ["miniet.diagnosis.evidence.endpoint.etcd_server"],
    "miniet.evidence.files": ["miniet.diagnosis.evidence.disk.files"],
    "miniet.evidence.go_heap": ["miniet.diagnosis.evidence.endpoint.go_heap"],
    "miniet.evidence.go_profile": ["miniet.diagnosis.evidence.profiles.components"],
    "miniet.evidence.health": ["miniet.diagnosis.evidence.endpoint.health"],
    "miniet.evidence.heap_profiles": ["miniet.diagnosis.evidence.profiles.parser"],
    "miniet.evidence.host": ["miniet.diagnosis.evidence.node.host"],
    "miniet.evidence.key_pages": ["miniet.diagnosis.evidence.endpoint.key_pages"],
    "miniet.evidence.key_walk": ["miniet.diagnosis.evidence.endpoint.key_walk"],
    "miniet.evidence.live": ["miniet.diagnosis.evidence.endpoint.live"],
    "miniet.evidence.log_requests": [
        "miniet.diagnosis.evidence.logfiles.slow_requests"
    ],
    "miniet.evidence.logs": ["miniet.diagnosis.evidence.logfiles.digest"],
    "miniet.evidence.manifests": [
        "miniet.diagnosis.evidence.formats.manifests",
        "miniet.diagnosis.evidence.formats.commands",
        "miniet.diagnosis.evidence.formats.described",
    ],
    "miniet.evidence.pages": ["miniet.diagnosis.evidence.endpoint.pages"],
    "miniet.evidence.prometheus": ["miniet.diagnosis.evidence.history.prometheus"],
    "miniet.evidence.query_range": ["miniet.diagnosis.evidence.history.query_range"],
    "miniet.evidence.recorder": ["miniet.diagnosis.evidence.history.recorder"],
    "miniet.evidence.recording": ["miniet.diagnosis.evidence.history.recording"],
    "miniet.evidence.samples": ["miniet.diagnosis.evidence.endpoint.samples"],
    "miniet.evidence.scrapes": ["miniet.diagnosis.evidence.formats.scrapes"],
    "miniet.evidence.status": ["miniet.diagnosis.evidence.formats.status"],
    "miniet.evidence.stored": ["miniet.diagnosis.evidence.disk.stored"],
    "miniet.evidence.streams": ["miniet.diagnosis.evidence.disk.streams"],
    "miniet.embedded.etcd_growth": ["miniet.trace.etcd_growth"],
    "miniet.embedded.etcd_reads": ["miniet.trace.etcd_reads"],
    "miniet.embedded.trace": ["miniet.trace.memory_trace"],
    "miniet.embedded.trace_activity": ["miniet.trace.activity"],
    "miniet.embedded.trace_block": ["miniet.trace.block"],
    "miniet.embedded.trace_causes": ["miniet.trace.causes"],
    "miniet.embedded.trace_counters": ["miniet.trace.counters"],
    "miniet.embedded.trace_summary": ["miniet.trace.summary"],
    "miniet.embedded.trace_table": ["miniet.trace.layout"],
    "miniet.memory.key_tally": ["miniet.trace.key_tally"],
    "miniet.memory.marks": ["miniet.trace.marks"],
    "miniet.memory.peak": ["miniet.trace.peak"],
    "miniet.memory.sampler": ["miniet.trace.sampler"],
    "miniet.memory.samples": ["miniet.trace.samples"],
    "miniet.memory.trace_end": ["miniet.trace.end"],
    "miniet.report.html.trace": ["miniet.trace.page"],
}
"""Each removed module, and the modules that now hold its names, in search order."""

MOVED_NAMES: dict[str, str] = {
    "miniet.backend.node:Node": "miniet.backend.node:TreePage",
    "miniet.backend.schema:ALARM": "miniet.common.schema:ALARM_BUCKET",
    "miniet.backend.schema:AUTH": "miniet.common.schema:AUTH_BUCKET",
    "miniet.backend.schema:AUTH_ROLES": "miniet.common.schema:AUTH_ROLES_BUCKET",
    "miniet.backend.schema:AUTH_USERS": "miniet.common.schema:AUTH_USERS_BUCKET",
    "miniet.backend.schema:CLUSTER": "miniet.common.schema:CLUSTER_BUCKET",
    "miniet.backend.schema:KEY": "miniet.common.schema:KEY_BUCKET",
    "miniet.backend.schema:LEASE": "miniet.common.schema:LEASE_BUCKET",
    "miniet.backend.schema:MEMBERS": "miniet.common.schema:MEMBERS_BUCKET",
    "miniet.backend.schema:MEMBERS_REMOVED": (
        "miniet.common.schema:MEMBERS_REMOVED_BUCKET"
    ),
    "miniet.backend.schema:META": "miniet.common.schema:META_BUCKET",
    "miniet.cli:main": "miniet.cli.group:main",
    "miniet.demo.toy_node:Node": "miniet.node.grpc_server:ServedToyNode",
    "miniet.engine.config:VERSION": "miniet.retired:VERSION",
    "miniet.engine:VERSION": "miniet.retired:VERSION",
    "miniet.evidence.etcd_payload:LiveHeap": "miniet.retired:LiveHeap",
    "miniet.evidence.formats.manifests:parse_commands": (
        "miniet.diagnosis.evidence.formats.commands:parse_commands"
    ),
    "miniet.evidence.node.access:Node": (
        "miniet.diagnosis.evidence.node.access:HostFiles"
    ),
    "miniet.mvcc.kv:KeyRange": "miniet.retired:KeyRange",
    "miniet.mvcc.revision:Revision": "miniet.retired:Revision",
    "miniet.mvcc:KeyRange": "miniet.retired:KeyRange",
    "miniet.mvcc:Revision": "miniet.retired:Revision",
    "miniet.predict.profiles:PROFILES": "miniet.retired:PROFILES",
    "miniet.predict:PROFILES": "miniet.retired:PROFILES",
    "miniet.raft.errors:UnsupportedConfigurationError": (
        "miniet.retired:UnsupportedConfigurationError"
    ),
    "miniet.raft:UnsupportedConfigurationError": (
        "miniet.retired:UnsupportedConfigurationError"
    ),
    "miniet.report.case:BUDGET_BYTES": "miniet.retired:BUDGET_BYTES",
    "miniet.report.plot:figures": "miniet.retired:figures",
    "miniet.report.plot:trace_png": "miniet.trace.chart:trace_png",
    "miniet.report.series:PartOf": "miniet.retired:PartOf",
    "miniet.report.series:split": "miniet.retired:split",
    "miniet.server.async_server:Node": "miniet.server.node:MemberServer",
    "miniet.server.node:Node": "miniet.server.node:MemberServer",
    "miniet.server.settings:Settings": "miniet.server.settings.flags:Settings",
    "miniet.testing.remote:check_history": "miniet.testing:check_history",
    "miniet.testing.remote:is_empty": "miniet.testing.targets:is_empty",
    "miniet.trace.key_tree:Node": "miniet.trace.key_tree:KeyTreeNode",
    "miniet.wal.segment:make_directory": "miniet.common.directories:make_directory",
    "miniet.wal.segment:sync_directory": "miniet.common.directories:sync_directory",
    "miniet.wal:make_directory": "miniet.common.directories:make_directory",
    "miniet.wal:sync_directory": "miniet.common.directories:sync_directory",
    "miniet.wire.budget:Budget": "miniet.wire.token_bucket:TokenBucket",
    "miniet.client:read_capture": "miniet.diagnosis.evidence:read_capture",
    "miniet.client:set_tracing": "miniet.diagnosis.evidence:set_tracing",
}
"""Each old `module:name`, and the `module:name` that replaces it."""


def current_path(old: str) -> str:
    """Return the path that a module has now, according to `ALIASES`."""
    return _renamed(old, ALIASES)


def released_path(new: str) -> str:
    """Return a module's old import path: the inverse of `current_path`.

    `MOVED_MODULES`, `MOVED_NAMES` and logger names use the old path.
    """
    return _renamed(new, {target: old for old, target in ALIASES.items()})


def _renamed(path: str, table: dict[str, str]) -> str:
    """Translate a module path by `table`, using its longest prefix listed there."""
    package, _, name = path.rpartition(".")
    if path in table or not package:
        return table.get(path, path)
    return f"{_renamed(package, table)}.{name}"


def warn(old: str, advice: str) -> None:
    """Warn that `old` is deprecated, at the first caller outside miniet."""
    frame, level = sys._getframe(), 1
    while frame.f_back is not None:
        package = frame.f_globals.get("__name__", "").partition(".")[0]
        if package not in ("miniet", "importlib"):
            break
        # `warnings` does not count the frames of the import system.
        level += "importlib._bootstrap" not in frame.f_code.co_filename
        frame = frame.f_back
    warnings.warn(f"{old} is deprecated; {advice}", DeprecationWarning, level)


def renamed_arguments[Function: Callable[..., Any]](
    **new_names: str,
) -> Callable[[Function], Function]:
    """Make a function or a class accept old keywords, given as `old="new"`."""

    def decorate(target: Any) -> Any:
        if isinstance(target, type):
            target.__init__ = decorate(target.__init__)  # type: ignore[misc]
            return target

        @wraps(target)
        def call(*arguments: object, **keywords: object) -> object:
            renamed = {}
            for old in new_names.keys() & keywords.keys():
                warn(f"the argument {old}", f"use {new_names[old]}")
                renamed[new_names[old]] = keywords.pop(old)
            return target(*arguments, **keywords, **renamed)

        vars(call)["renamed_arguments"] = new_names
        return call

    return decorate


def moved_attribute(old: str, path: str) -> Any:
    """Return a property named `old` that reads the dotted attribute `path`."""

    def read(owner: object) -> object:
        warn(f"{type(owner).__name__}.{old}", f"use {path}")
        return attrgetter(path)(owner)

    return property(read, doc=f"Deprecated: use `{path}`.")


def required(name: str) -> Callable[[], NoReturn]:
    """Return a `default_factory` that keeps a dataclass field mandatory.

    A dataclass requires a default on every field after the first that has one. With
    this factory, an earlier field can gain a default without reordering the fields of a
    released class.
    """

    def fail() -> NoReturn:
        raise TypeError(f"missing required argument: {name!r}")

    return fail


def keep_old_names(namespace: dict[str, Any]) -> None:
    """Make a module, given as its `globals()`, resolve names that have moved away."""
    current, fallback = namespace["__name__"], namespace.get("__getattr__")
    module = released_path(current)

    def resolve(name: str) -> object:
        if new := MOVED_NAMES.get(f"{module}:{name}"):
            advice = f"use {new.replace(':', '.')}"
            if new.startswith("miniet.retired:"):
                advice = "miniet no longer uses it"
            warn(f"{module}.{name}", advice)
            return resolve_name(new)
        path = f"{module}.{name}"
        if path in ALIASES:
            return import_module(ALIASES[path])
        if path in MOVED_MODULES:
            return import_module(path)
        if fallback is not None:
            return fallback(name)
        raise AttributeError(f"module {current!r} has no attribute {name!r}")

    namespace["__getattr__"] = resolve
