"""A real Prometheus, behind mutual TLS and a password, and its saved responses."""

import json
import threading
from base64 import b64encode
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import urlencode
from urllib.request import Request, urlopen

import bcrypt
import pytest
from click.testing import CliRunner

from miniet.cli.group import main
from miniet.common.units import MIB, utc
from miniet.diagnosis.doctor import period
from miniet.diagnosis.evidence import EvidenceError, collect
from miniet.diagnosis.evidence.series import RESIDENT
from miniet.probe.metrics import MetricSample
from tests.support import prometheus as real
from tests.support.member_series import DAY, HOUR, START_S, Load, list_burst, simulate
from tests.support.tls_files import Files

STEP, AT, END = 60, 20 * HOUR + 180, 2 * DAY
POD = 'namespace="db",pod="etcd-0"'
LIMITS = 'kube_pod_container_resource_limits{{container="{}",resource="{}"}}'
KILLED = (
    "kube_pod_container_status_last_terminated_reason"
    '{container="etcd",reason="OOMKilled"}'
)


@pytest.fixture(autouse=True)
def few_points(monkeypatch):
    monkeypatch.setattr(period, "POINTS", 12)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    if not real.IS_INSTALLED:
        pytest.skip("prometheus and promtool are not installed")
    folder = tmp_path_factory.mktemp("prometheus")
    burst = list(simulate(END, STEP, list_burst(AT, STEP)))
    limits = {
        LIMITS.format("etcd", "memory"): 2048 * MIB,
        LIMITS.format("etcd", "cpu"): 2,
        LIMITS.format("sidecar", "memory"): 64 * MIB,
    }
    moved = list(
        simulate(8 * HOUR, STEP, lambda now: Load(restarts=now == 5 * HOUR), 2)
    )
    real.backfill(
        folder,
        {
            f'job="etcd",instance="a",{POD}': burst,
            f'job="state",{POD}': [
                replace(s, series=limits | {KILLED: int(s.time_s > START_S + AT + 120)})
                for s in burst
            ],
            'job="etcd",instance="old-b"': moved[:241],
            'job="etcd",instance="b"': moved[300:],
            'job="etcd",instance="b",replica="2"': moved[300:],
            'job="other"': [MetricSample(series={RESIDENT: 1}, time_s=START_S + AT)],
        },
    )
    files = Files(folder / "tls")
    web = {
        "basic_auth_users": {
            "me": bcrypt.hashpw(b"s3cr@t", bcrypt.gensalt(4)).decode()
        },
        "tls_server_config": {
            "cert_file": files.cert,
            "key_file": files.key,
            "client_ca_file": files.ca,
            "client_auth_type": "RequireAndVerifyClientCert",
        },
    }
    with real.prometheus(folder, web=web) as url:
        yield url, files


def doctor(*words):
    words = ["doctor", *map(str, words)]
    return CliRunner().invoke(main, words, catch_exceptions=False)


def query(server, *words, password="s3cr%40t"):
    url, files = server
    result = doctor(
        f"--prometheus={url.replace('//', f'//me:{password}@')}/graph?g0.expr=up",
        f"--prometheus-cacert={files.ca}",
        f"--prometheus-cert={files.client_cert}",
        f"--prometheus-key={files.client_key}",
        f"--until={utc(START_S + END)}",
        *words,
    )
    assert "s3cr" not in result.output
    return result


def export(server, expression, start_s=AT - HOUR, end_s=AT + HOUR):
    url, files = server
    times = {"start": START_S + start_s, "end": START_S + end_s, "step": STEP}
    request = Request(
        f"{url}/api/v1/query_range?{urlencode(times | {'query': expression})}"
    )
    request.add_header("Authorization", f"Basic {b64encode(b'me:s3cr@t').decode()}")
    with urlopen(request, context=files.context(with_certificate=True)) as response:
        return response.read().decode()


def assert_killed(member):
    kill, cause = member["findings"][:2]
    assert (kill["kind"], cause["kind"]) == ("oom-kill", "large-ranges")
    assert utc(START_S + AT) in kill["title"]


def test_year_long_query_finds_sparse_scrapes_and_groups_targets_by_member(server):
    killed, moved = json.loads(query(server, "--since=365d", "--json").stdout)[
        "members"
    ]
    assert_killed(killed)
    assert killed["findings"][0]["confidence"] == "certain"
    assert killed["ledger"]["limit_bytes"] == 2048 * MIB
    assert "gap" not in {event["kind"] for event in killed["timeline"]["events"]}
    assert moved["findings"] == []
    [gap] = (event for event in moved["timeline"]["events"] if event["kind"] == "gap")
    assert gap["time_s"] - START_S == 4 * HOUR
    assert gap["end_s"] - START_S == 5 * HOUR


def test_selector_and_since_options_restrict_the_report_to_a_member_and_a_period(
    server,
):
    result = query(
        server, '--selector={pod="etcd-0"}', "--since=6h", "--memory-limit=3Gi"
    )
    assert result.exit_code == 0, result.output
    assert "In the 6.0 h until" in result.output
    assert "limit 3072.0 MiB" in result.output


@pytest.mark.parametrize("selector", ["instance=a", "job=~etc.*, pod='etcd-0',"])
def test_selector_needs_no_quotes(server, selector):
    result = query(server, f"--selector={selector}", "--since=6h")
    assert result.exit_code == 0, result.output


def test_since_option_without_a_unit_prints_a_warning(server):
    assert "--since 600 has no unit" in query(server, "--since=600").stderr
    assert "no unit" not in query(server, "--since=600s").stderr


def test_errors_name_the_next_step(server):
    for result, text in [
        (query(server, password="s3cr-wrong"), "HTTP 401"),
        (query(server, "--selector=job=="), "check --selector"),
        (query(server, "--selector=etcd"), "not a list of label matchers"),
        (query(server, '--selector=job="other"'), "found no etcd_server_has_leader"),
        (query(server, "--until=noon"), "is not a time"),
        (doctor("--prometheus", server[0]), "certificate verify failed"),
        (doctor("--since=1h"), "--since needs --prometheus"),
    ]:
        assert (result.exit_code, text in result.output) == (2, True), result.output


def test_saved_responses_may_be_split_by_time_or_by_metric(server, tmp_path):
    every = '{job=~".+"}'
    halves = [export(server, every, end_s=AT), export(server, every, start_s=AT - 600)]
    forms = {
        "whole": [export(server, every)],
        "appended": ["\n".join(halves)],
        "appended by curl": ["".join(halves)],
        "by time": halves,
        "by metric": [
            export(
                server,
                f'{{__name__=~"{prefix}_.+"}}',
                AT - HOUR + late_s,
                AT + HOUR + late_s,
            )
            for late_s, prefix in enumerate(("process", "go", "etcd", "grpc"))
        ],
    }
    for name, texts in forms.items():
        (tmp_path / name).mkdir()
        for number, text in enumerate(texts):
            (tmp_path / name / f"{number}.json").write_text(text, "utf-16")
        report = json.loads(doctor(tmp_path / name, "--json").stdout)
        assert "members" not in report, name
        assert_killed(report)
    (tmp_path / "sum.json").write_text(export(server, f"sum({RESIDENT})"))
    with pytest.raises(EvidenceError, match="without functions or aggregation"):
        collect(tmp_path / "sum.json")


def test_token_is_sent_but_does_not_follow_a_redirect(tmp_path):
    seen = []

    class Proxy(BaseHTTPRequestHandler):
        def do_GET(self):
            seen.append(self.headers["Authorization"])
            self.send_response_only(302)
            self.send_header("Location", "/login")
            self.end_headers()

    (token := tmp_path / "token").write_text("abc\r\n", "utf-8-sig")
    with HTTPServer(("127.0.0.1", 0), Proxy) as proxy:
        threading.Thread(target=proxy.serve_forever, args=[0.01], daemon=True).start()
        url = f"http://127.0.0.1:{proxy.server_port}"
        result = doctor("--prometheus", url, "--prometheus-token-file", token)
        proxy.shutdown()
    assert seen == ["Bearer abc"]
    assert "HTTP 302" in result.output
