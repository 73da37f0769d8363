"""What-if predictions, as the form requests them."""

import re
from dataclasses import replace

import pytest

from miniet.common.units import MIB
from miniet.diagnosis.evidence.model import Configuration, Context, Setting
from miniet.diagnosis.view.form import submit
from miniet.probe.flags import Form
from tests.unit.diagnosis.doctor.members import on_host, scraped


def predicted_mib(evidence, part, **fields):
    return submit(evidence, fields)["predicted"]["parts"].get(part, [0])[0] / MIB


def advice(evidence, **fields):
    return submit(on_host(evidence), fields)["advice"]


@pytest.mark.parametrize(
    ("fields", "entries"),
    [
        ({}, 105_000),
        ({"snapshot_count": "10k"}, 15_000),
        ({"snapshot_count": "1,000", "catch_up_count": "500"}, 1500),
        ({"release": "3.6"}, 5100),
        ({"release": "3.4", "catch_up_count": "500"}, 105_000),
    ],
)
def test_predicted_raft_log_size_depends_on_the_settings_and_the_etcd_version(
    fields, entries
):
    found = predicted_mib(scraped("3.5.33"), "raft-log", value_bytes="1Mi", **fields)
    assert found == pytest.approx(entries, rel=0.01)


@pytest.mark.parametrize(("retention", "kept_s"), [("5m", 600), ("8", 9 * 3600)])
def test_predicted_db_size_includes_the_retention_plus_one_compaction_interval(
    retention, kept_s
):
    load = {"value_bytes": "1MiB", "writes_per_s": "0.5/s", "retention_s": retention}
    found = predicted_mib(scraped(), "mapped-file", **load)
    assert found == pytest.approx(kept_s / 2, rel=0.02)
    assert ("rejects writes" in advice(scraped(), **load)) == (found > 2048)


def test_each_list_request_is_predicted_to_need_about_twice_the_data_size():
    member = scraped(db=100)
    assert predicted_mib(member, "ranges") == 0
    assert 1900 < predicted_mib(member, "ranges", list_count="10") < 2600


def test_unexplained_memory_stays_in_the_prediction():
    result = submit(scraped(live=500), {"release": "3.7"})
    now, then = (
        result[k]["parts"]["unexplained"][0] for k in ("measured", "predicted")
    )
    assert now == then > 400 * MIB


def test_form_warns_if_the_advised_memory_limit_is_below_the_observed_peak():
    assert "Do not lower" in advice(scraped(freed=2000), list_count="1")
    assert "Do not lower" not in advice(scraped(), list_count="1")
    samples = [*scraped(rss=2000).metrics, *scraped().metrics]
    text = advice(replace(scraped(), metrics=samples), list_count="1")
    assert "already used 2000.0 MiB" in text


def test_form_advises_a_memory_limit_only_after_the_user_changes_an_input():
    for unchanged in ({}, {"list_count": "0"}, {"release": "3.6.14"}):
        assert "container memory limit" not in advice(scraped(), **unchanged)
    text = advice(scraped(), list_count="1")
    assert "In this scenario only, the member needs a container memory limit" in text


def test_only_changed_settings_are_advised():
    assert "<pre>" not in advice(scraped(), value_bytes="1M", snapshot_count="10000")
    assert "--auto-compaction-retention=48h<" in advice(scraped(), retention_s="2d")


def test_retention_advice_for_kubernetes_sets_the_apiserver_flag():
    member = replace(scraped(), context=Context(has_apiserver_compaction=True))
    text = advice(member, retention_s="2m")
    assert "--etcd-compaction-interval=2m" in text
    assert "auto-compaction" not in text


def test_advice_for_an_upgrade_renames_the_experimental_catch_up_entries_flag():
    old = "experimental-snapshot-catchup-entries"
    configuration = Configuration(settings={old: Setting("500", Form.FLAG)})
    member = replace(scraped("3.5.33"), configuration=configuration)
    text = advice(member, release="3.7", catch_up_count="200")
    assert f'Remove <span class="flag">--{old}</span>' in text
    assert "<pre>--snapshot-catchup-entries=200</pre>" in text


def test_form_accepts_the_extremes_of_every_slider_and_the_values_it_displays():
    member = scraped()
    controls = submit(member, {})["controls"]
    least, most = ({c["name"]: c["stops"][end] for c in controls} for end in (0, -1))
    low, high = submit(member, least), submit(member, most)
    assert 0 < low["predicted"]["total"] < high["predicted"]["total"]
    for result in (low, high):
        shown = {control["name"]: control["text"] for control in result["controls"]}
        assert submit(member, shown) == result


@pytest.mark.parametrize(
    ("name", "text", "message"),
    [
        ("value_bytes", "big", "Value size: 'big' is not a size"),
        ("writes_per_s", "nan", "not between"),
        ("retention_s", "inf", "Retention"),
        ("list_count", "-1", "not between 0 and 1k"),
        ("catch_up_count", "10", "at least 700"),
        ("release", "two", "two"),
        ("colour", "red", "unknown field"),
    ],
)
def test_bad_values_are_rejected(name, text, message):
    with pytest.raises(ValueError, match=message):
        submit(scraped(peers=2, uptime_s=100), {name: text})


def test_warning_about_the_observed_peak_is_shown_before_the_memory_limit():
    text = advice(scraped(freed=2000), list_count="1")
    assert text.index("Do not lower") < text.index("container memory limit")


@pytest.mark.parametrize("gogc", [100, 400])
def test_advice_also_states_the_memory_limit_needed_without_gomemlimit(gogc):
    member = scraped()
    values = {**member.metrics[0].series, "go_gc_gogc_percent": gogc}
    member = replace(member, metrics=[replace(member.metrics[0], series=values)])
    result = submit(on_host(member), {"list_count": "70"})
    [mib] = re.findall(r"without it, set (\d+) MiB", result["advice"])
    assert int(mib) * MIB >= result["predicted"]["total"]
    assert "backend" not in result["advice"]


def test_form_explains_why_the_advised_memory_limit_is_below_the_predicted_peak():
    load = {"value_bytes": "10K", "writes_per_s": "100", "retention_s": "1h"}
    text = advice(scraped(), **load)
    assert "of backend, which the kernel reclaims" in text
    assert "needs a higher --quota-backend-bytes" in text
    assert "below the predicted peak" not in advice(scraped(), list_count="1")


def test_quota_forecast_is_shown_only_without_regular_compaction():
    load = {"value_bytes": "10K", "writes_per_s": "100"}
    assert "reaches its quota in" in advice(scraped(), **load)
    regular = scraped(compactions=10, compacted=950)
    samples = [*scraped().metrics, *scraped(compacted=500).metrics]
    for member in (regular, replace(scraped(), metrics=samples)):
        assert "reaches its quota in" not in advice(member, **load)


def test_quota_forecast_is_omitted_once_the_quota_is_reached():
    in_use = {"etcd_mvcc_db_total_size_in_use_in_bytes": 2000 * MIB}
    text = advice(scraped(db=2048, series=in_use), value_bytes="10K", writes_per_s="1")
    assert "has already reached its quota" in text
    assert "reaches its quota in" not in text
