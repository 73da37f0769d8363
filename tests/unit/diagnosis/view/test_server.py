"""Who may read the served page, and the errors of `view` and `doctor --html`."""

from contextlib import closing
from http.client import HTTPConnection

import pytest
from click.testing import CliRunner

import miniet
from miniet.cli.group import main
from miniet.diagnosis.pages.cluster_page import MemberReport
from miniet.diagnosis.view.monitor import Reading
from miniet.diagnosis.view.server import ViewServer
from tests.support.view import get_json
from tests.unit.diagnosis.doctor.members import scraped


@pytest.fixture(scope="module")
def server():
    reading = Reading([MemberReport(scraped(), miniet.diagnose(scraped()))])
    with ViewServer(lambda: reading) as server:
        yield server


@pytest.fixture
def source(tmp_path):
    scraped().save(path := tmp_path / "member.json")
    return path


@pytest.mark.parametrize(
    ("method", "path", "host", "status"),
    [
        ("GET", "{root}/", "127.0.0.1", 200),
        ("GET", "{root}/update", "localhost:8000", 200),
        ("GET", "{root}/", "localhost.invalid", 403),
        ("GET", "{root}/update", "", 403),
        ("GET", "/", "localhost", 404),
        ("GET", "/update", "localhost", 404),
        ("GET", "{root}/other", "localhost", 404),
        ("POST", "{root}/what-if", "localhost", 501),
    ],
)
def test_server_accepts_only_local_get_requests_that_carry_the_token(
    server, method, path, host, status
):
    assert server.server_address[0] == "127.0.0.1"
    with closing(HTTPConnection(*server.server_address)) as connection:
        connection.request(method, path.format(root=server.root), None, {"Host": host})
        with connection.getresponse() as response:
            assert response.status == status
            assert (b"3.6.14" in response.read()) == (status == 200)


@pytest.mark.parametrize(
    "query", ["member=1", "list_count=x", "release=" + "9" * 2000], ids=len
)
def test_invalid_prediction_request_returns_an_error_message(server, query):
    assert get_json(f"{server.url}what-if?{query}")["error"].startswith("No prediction")


def test_port_in_use_is_reported(server, source):
    port = server.server_address[1]
    result = CliRunner().invoke(main, ["view", str(source), f"--port={port}"])
    assert result.exit_code == 2
    assert "choose another --port" in result.stderr


def test_html_report_in_a_missing_directory_is_an_error(source):
    def doctor(path):
        return CliRunner().invoke(main, ["doctor", str(source), "--html", str(path)])

    missing = doctor(source.parent / "missing" / "report.html")
    assert missing.exit_code == 2
    assert "No such file or directory" in missing.stderr
