"""The lab: repeatable experiments on etcd's memory usage.

    scenario ──► Lab ──► Subject: servers and a client, stage by stage
                  │          │
                  │          ├── target: `miniet serve` or an etcd binary as child
                  │          │   processes, or a running server
                  │          └── a capture and a prediction for etcd at every stage
                  └────► Run: variants, verdict, charts, for `output`

With `--members 3` each server is a cluster of three. Each member is then reported as
a separate variant.

A *scenario* answers one question. A *variant* is the scenario's load under certain
flags; it has a new server if the target can start one. A *stage* is a named moment of a
variant, at which the lab takes a capture.

A report draws how far RSS exceeds that of the idle server. On Linux it includes the
peaks that the kernel recorded between readings. A peak's size is exact; its time and
its division among the components are approximate.
On a real etcd, the lab derives the log's length from the flags and the WAL, and
measures a structure's size as the growth of the live heap if that is at least 700 kB.

To write a scenario, add a module to `scenarios/` with

    NAME = "raft-log"                        what `miniet lab run` takes
    QUESTION = "How many entries ...?"       one sentence
    DISTURBS = "compacts all history"        how it affects other users of the server
    MEMBERS = 1                              members of the cluster, if not --members

    def need(scale: float) -> Need: ...      memory, disk and quota

    def run(lab: Lab) -> None:               the load, as plain code
        puts = lab.scaled(1_000)
        for subject in lab.subjects([Setup("default"), Setup("small", ["--flag=7"])]):
            subject.stage("started")
            subject.put_all((subject.key("foo"), value) for value in values)
            subject.stage("loaded")
            subject.compact()
            subject.stage("compacted")

    def explain(variants: Sequence[Variant]) -> Findings: ...
        the answer, tables, charts and omissions. Each value must say whether it is
        measured, derived or predicted. Its tests use synthetic variants.

and add the module to `scenarios/__init__.py`. The lab skips and reports a setup that
the target does not support, such as flags for a running server, so `explain` must work
with any subset of the variants. Create all keys with `subject.key`: on a running
server, it adds a prefix that the lab deletes at the end.

Memory: the lab keeps a capture for each stage and timeline point, and a prediction and
an inspection for each stage. Each takes a few KiB.
"""
