"""A name that a client chose cannot forge a log line or control the terminal."""

import json
import logging

from miniet.server.log_lines import JsonLines, TextLines

NAME = "a\nINFO \x1b[2J\x9b"
RECORD = logging.makeLogRecord({"msg": "added %s", "args": (NAME,)})


def test_text_format_escapes_control_characters():
    assert TextLines().format(RECORD) == r"added a\nINFO \x1b[2J\x9b"


def test_json_is_printable_and_lossless():
    line = JsonLines().format(RECORD)
    assert line.isprintable()
    assert json.loads(line)["msg"] == f"added {NAME}"
