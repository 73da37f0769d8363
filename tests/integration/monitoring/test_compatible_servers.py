"""Servers that imitate Prometheus, and the proxies in front of them."""

import json
import re
import threading
from contextlib import contextmanager
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qsl, unquote, urlencode
from urllib.request import urlopen

import pytest
from click.testing import CliRunner

from miniet.cli.group import main
from miniet.common.units import MIB, utc
from miniet.diagnosis.evidence import (
    EvidenceError,
    Prometheus,
    collect,
    collect_members,
    series,
)
from miniet.diagnosis.evidence.history import api
from tests.support import prometheus as real
from tests.support.member_series import HOUR, START_S, list_burst, simulate

STEP, END = 30, 3 * HOUR
KILLED = END - 240
POD = 'namespace="db",pod="etcd-0"'
CONTAINER = {
    'container_spec_memory_limit_bytes{container="etcd"}': 512 * MIB,
    'container_spec_memory_limit_bytes{container="backup"}': 4096 * MIB,
    'container_spec_memory_limit_bytes{id="/kubepods/pod"}': 4608 * MIB,
    'container_memory_working_set_bytes{container="etcd"}': 300 * MIB,
    'container_memory_working_set_bytes{id="/kubepods/pod"}': 900 * MIB,
}
PROXY = {
    "etcd_server_has_leader": 0,
    "etcd_mvcc_db_total_size_in_bytes": 0,
    series.RESIDENT: 30 * MIB,
}


@pytest.fixture(scope="module")
def samples():
    member = list(simulate(END, STEP, list_burst(KILLED, STEP)))
    return {
        f'job="etcd",instance="a",{POD}': member,
        f'job="kubelet",{POD}': [replace(s, series=CONTAINER) for s in member],
        'job="proxy"': [replace(s, series=PROXY) for s in member],
    }


@pytest.fixture(scope="module")
def plain(samples, tmp_path_factory):
    if not real.IS_INSTALLED:
        pytest.skip("prometheus and promtool are not installed")
    folder = tmp_path_factory.mktemp("prometheus")
    real.backfill(folder, samples)
    with real.prometheus(folder) as url:
        yield url


@pytest.fixture(scope="module")
def expected(plain):
    return read(plain)


def source(url, **options):
    return Prometheus(url, since_s=7 * 24 * HOUR, until_s=START_S + END, **options)


def read(url, **options):
    return [
        (each.time_s, each.series) for each in collect(source(url, **options)).metrics
    ]


@contextmanager
def front(respond):
    """Serve `respond(path, parameters, headers)`: a status, or a JSON document."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            path, _, query = self.path.partition("?")
            result = respond(unquote(path), dict(parse_qsl(query)), self.headers)
            self.send_response_only(result if isinstance(result, int) else 200)
            self.end_headers()
            self.wfile.write(json.dumps(result).encode())

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def forward(url, path, parameters):
    with urlopen(f"{url}{path}?{urlencode(parameters)}") as response:
        return json.load(response)


def test_container_metrics_exclude_sidecars_and_the_pod(expected):
    _, newest = expected[-1]
    assert (newest[series.LIMIT], newest[series.WORKING_SET]) == (512 * MIB, 300 * MIB)


def test_scrape_target_that_is_a_proxy_is_skipped_with_a_note(plain):
    (member,) = collect_members(source(plain))
    assert 'Skipped the target job="proxy": it is not an etcd member.' in member.notes


@pytest.mark.parametrize("pasted", ["", "/api/v1/query_range"])
def test_base_url_may_contain_api_v1(plain, expected, pasted):
    base = "/api/v1/namespaces/monitoring/services/prometheus:9090/proxy"

    def respond(path, parameters, _):
        inside = path.removeprefix(base)
        return forward(plain, inside, parameters) if inside != path else 404

    with front(respond) as url:
        assert read(url + base + pasted) == expected


def test_tenant_header_is_sent(plain):
    def respond(path, parameters, headers):
        is_known = headers["X-Scope-OrgID"] == "team"
        return forward(plain, path, parameters) if is_known else 401

    def doctor(*words):
        period = ["--since=10m", f"--until={utc(START_S + HOUR)}"]
        return CliRunner().invoke(
            main, ["doctor", "--prometheus", url, *period, *words]
        )

    with front(respond) as url:
        assert "limit 512" in doctor("--prometheus-header=X-Scope-OrgID: team").stdout
        assert "--prometheus-header 'X-Scope-OrgID" in doctor().output
        invalid = doctor("--prometheus-header=X-Key: s3cr\nOther: 1")
    assert (invalid.exit_code, "s3cr" in invalid.output) == (2, False)


def test_queries_work_without_name_regexes_or_the_series_api(plain, expected):
    def respond(path, parameters, _):
        if path.endswith("series") or "__name__=~" in parameters["query"]:
            return 400
        assert len(urlencode(parameters)) < 8000
        return forward(plain, path, parameters)

    with front(respond) as url:
        assert read(url) == expected


def test_no_sample_is_lost_if_a_proxy_aligns_query_times_to_the_step(
    plain, expected, samples
):
    def respond(path, parameters, _):
        if step_ms := int(parameters.get("step", "0").removesuffix("ms")):
            for key in ("start", "end"):
                time_ms = round(1000 * float(parameters[key]))
                parameters[key] = time_ms // step_ms * step_ms / 1000
        return forward(plain, path, parameters)

    with front(respond) as url:
        assert read(url) == expected
    assert expected[-1][0] == next(iter(samples.values()))[-1].time_s


def test_label_names_with_dots_are_quoted(plain, expected):
    """Debian has Prometheus 2, so the front renames a label as version 3 allows."""

    def respond(path, parameters, _):
        text = json.dumps(parameters)
        if re.search(r'(?<!")k8s\.job', text):
            return 400
        parameters = json.loads(text.replace(r"\"k8s.job\"", "job"))
        response = json.dumps(forward(plain, path, parameters))
        return json.loads(response.replace('"job":', '"k8s.job":'))

    with front(respond) as url:
        assert read(url, selector="k8s.job=etcd") == expected


def test_type_and_unit_labels_do_not_change_the_samples(plain, expected):
    """The front adds the labels as Prometheus 3 does: a function drops them."""

    def respond(path, parameters, _):
        response = forward(plain, path, parameters)
        data = response["data"]
        rows = (
            data if path.endswith("series") else (r["metric"] for r in data["result"])
        )
        for labels in rows:
            if name := labels.get("__name__"):
                labels["__type__"] = "counter" if name.endswith("_total") else "gauge"
                labels.update({"__unit__": "bytes"} if "_bytes" in name else {})
        return response

    with front(respond) as url:
        assert read(url) == expected


@pytest.mark.parametrize("typed_first", [False, True])
def test_series_continues_if_type_labels_are_turned_on_or_off(
    samples, expected, tmp_path, typed_first
):
    """Like Prometheus 3, the front rejects a function of series of different types."""
    split = {}
    for labels, own in samples.items():
        forms = [labels, f'{labels},__type__="gauge"'][:: -1 if typed_first else 1]
        split |= dict(zip(forms, (own[:-4], own[-4:]), strict=True))
    real.backfill(tmp_path, split)

    def respond(path, parameters, _):
        query = parameters.get("query", "")
        if re.match(r"\w+\(", query) and "__type__" not in query:
            return 422
        response = forward(url, path, parameters)
        if re.match(r"\w+\(", query):
            for row in response["data"]["result"]:
                row["metric"].pop("__type__", None)
        return response

    with real.prometheus(tmp_path) as url, front(respond) as outer:
        assert read(outer) == expected


def test_overload_is_retried_a_bounded_number_of_times(plain, expected, monkeypatch):
    monkeypatch.setattr(api, "RETRY_DELAYS_S", (0, 0))
    failures = [429, 503]

    def respond(path, parameters, _):
        return failures.pop() if failures else forward(plain, path, parameters)

    with front(respond) as url:
        assert read(url) == expected
        failures += [429] * 4
        with pytest.raises(EvidenceError, match=r"HTTP 429.*try again later"):
            read(url)
    assert len(failures) == 1


def test_partial_results_are_reported(plain):
    def respond(path, parameters, _):
        if 'job="proxy"' in parameters.get("query", ""):
            return 500
        return forward(plain, path, parameters) | {"isPartial": True}

    with front(respond) as url:
        notes = "\n".join(collect(source(url)).notes)
    assert "returned a partial result" in notes
    assert re.search('Skipped the target job="proxy".*HTTP 500', notes)


@pytest.mark.skipif(not real.HAS_VICTORIA_METRICS, reason="needs victoria-metrics")
def test_doctor_finds_an_oom_kill_in_the_latest_samples_from_victoria_metrics(
    samples, tmp_path
):
    with real.victoria_metrics(tmp_path, samples) as url:
        words = ["--prometheus", url, "--since=7d", f"--until={utc(START_S + END)}"]
        result = CliRunner().invoke(main, ["doctor", *words, "--json"])
    report = json.loads(result.stdout)
    kill, cause = report["findings"][:2]
    assert (kill["kind"], cause["kind"]) == ("oom-kill", "large-ranges")
    assert report["ledger"]["limit_bytes"] == 512 * MIB
    assert report["time_s"] > START_S + END - 2 * STEP
