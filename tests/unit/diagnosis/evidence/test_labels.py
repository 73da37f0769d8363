"""In what Prometheus returns, only the labels of a target tell members apart."""

import json
from itertools import product

import pytest

import miniet
from miniet.diagnosis.evidence import collect_members
from miniet.diagnosis.evidence.series import RESIDENT
from miniet.probe.metrics import series_name, split_series
from tests.support.member_series import simulate

STEP = 60
SAMPLES = list(simulate(5 * STEP, STEP))
OTHERS = list(simulate(5 * STEP, STEP, member=2))
TARGET = {"job": "etcd", "instance": "localhost:2379"}


def plain(_):
    return {}


def typed(name):
    labels = {"__type__": "counter" if name.endswith("_total") else "gauge"}
    return labels | ({"__unit__": "bytes"} if "_bytes" in name else {})


def future(name):
    return {"__schema__": name}


def rows(samples, metadata=plain, **target):
    found = {}
    for sample in samples:
        for series, value in sample.series.items():
            name, labels = split_series(series)
            labels = {"__name__": name, **metadata(name), **labels, **TARGET, **target}
            row = found.setdefault(series, {"metric": labels, "values": []})
            row["values"].append([sample.time_s, str(value)])
    return list(found.values())


def matrix(result):
    return json.dumps({"data": {"resultType": "matrix", "result": result}})


def vector(result):
    result = [{"metric": row["metric"], "value": row["values"][-1]} for row in result]
    return json.dumps({"data": {"resultType": "vector", "result": result}})


def federation(result):
    lines = []
    for row in sorted(result, key=lambda row: row["metric"]["__name__"]):
        labels, (time_s, value) = dict(row["metric"]), row["values"][-1]
        series = series_name(labels.pop("__name__"), labels)
        lines.append(f"{series} {value} {time_s * 1000:.0f}\n")
    return "".join(lines)


every_form = pytest.mark.parametrize("form", [matrix, vector, federation])


@pytest.fixture
def read(tmp_path):
    def read(text):
        (tmp_path / "saved").write_text(text)
        return collect_members(tmp_path / "saved")

    return read


@every_form
@pytest.mark.parametrize("metadata", [typed, future])
def test_reserved_labels_do_not_change_the_report(read, form, metadata):
    (expected,) = read(form(rows(SAMPLES)))
    (found,) = read(form(rows(SAMPLES, metadata)))
    assert found == expected
    assert str(miniet.diagnose(found)) == str(miniet.diagnose(expected))


@pytest.mark.parametrize("form", [matrix, federation])
@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize(("before", "after"), [(plain, typed), (typed, plain)])
def test_series_continues_if_its_metadata_changes(read, form, order, before, after):
    old = rows(SAMPLES[:3], before)
    if form is matrix:  # a range query repeats the last scrape of the old series
        for row in old:
            row["values"] += [[s.time_s, row["values"][-1][1]] for s in SAMPLES[3:]]
    (found,) = read(form((old + rows(SAMPLES[3:], after))[::order]))
    (expected,) = read(form(rows(SAMPLES)))
    assert found.metrics == expected.metrics


@pytest.mark.parametrize(
    ("form", "has_same_id"),
    [*product([matrix, vector], [False, True]), (federation, False)],
)
@pytest.mark.parametrize(
    "label", ["instance", "job", "cluster", "namespace", "region", "__tenant_id__"]
)
@pytest.mark.parametrize("metadata", [plain, typed])
def test_members_that_differ_only_in_a_target_label_stay_apart(
    read, form, metadata, label, has_same_id
):
    others = SAMPLES if has_same_id else OTHERS
    other = rows(others, metadata, **{label: "b"})
    for row in other:
        if row["metric"]["__name__"] == "process_start_time_seconds":
            row["values"] = [[at, str(float(n) - 100)] for at, n in row["values"]]
    members = read(form(rows(SAMPLES, metadata, **{label: "a"}) + other))
    sizes = [member.metric(RESIDENT) for member in members]
    assert sizes == [SAMPLES[-1].get(RESIDENT), others[-1].get(RESIDENT)]


@every_form
def test_member_that_is_scraped_twice_is_read_once(read, form):
    twice = rows(SAMPLES, typed, replica="a") + rows(SAMPLES, typed, replica="b")
    (member,) = read(form(twice))
    assert member.metric(RESIDENT) == SAMPLES[-1].get(RESIDENT)


def test_labels_of_other_metrics_do_not_split_a_federated_scrape(read):
    own = {"etcd_cluster_version": "cluster_version", "kubernetes_build_info": "minor"}
    values = [[SAMPLES[-1].time_s, "1"]]
    more = [
        {"metric": {"__name__": name, label: "3", **TARGET}, "values": values}
        for name, label in own.items()
    ]
    (member,) = read(federation(rows(SAMPLES, typed) + more))
    assert [member.metric(name) for name in own] == [1, 1]


def test_label_on_only_some_metrics_does_not_split_a_federated_scrape(read):
    relabeled = rows(SAMPLES)
    for row in relabeled:
        if row["metric"]["__name__"].startswith("etcd_"):
            row["metric"]["component"] = "etcd"
    (member,) = read(federation(relabeled))
    assert member.metric(RESIDENT) == SAMPLES[-1].get(RESIDENT)
    assert member.metric("etcd_server_has_leader") == 1


@every_form
def test_target_label_named_version_is_not_taken_for_the_go_version(read, form):
    values = [[sample.time_s, "1"] for sample in SAMPLES]
    labels = {"__name__": "go_info", "exported_version": "go1.24.1", **TARGET}
    info = {"metric": labels | {"version": "v2"}, "values": values}
    others = [row for row in rows(SAMPLES) if row["metric"]["__name__"] != "go_info"]
    (expected,) = read(form(others))
    (found,) = read(form([*others, info]))
    assert miniet.diagnose(found).ledger == miniet.diagnose(expected).ledger
