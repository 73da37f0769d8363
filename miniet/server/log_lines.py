"""Log formats: text, and the JSON that etcd writes from 3.5 on.

Messages can contain names that clients chose, so both formats escape them.
"""

import json
import logging
from datetime import UTC, datetime
from typing import Final

from miniet.common.terminal import escape, escape_lines

_LEVELS: Final = {
    logging.DEBUG: "debug",
    logging.INFO: "info",
    logging.WARNING: "warn",
    logging.ERROR: "error",
    logging.CRITICAL: "fatal",
}


class TextLines(logging.Formatter):
    """Writes each record as one line of text, followed by its traceback."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the escaped log line, followed by any traceback."""
        return escape_lines(super().format(record))

    def formatMessage(self, record: logging.LogRecord) -> str:
        """Return the escaped log line, without a traceback."""
        return escape(super().formatMessage(record))


class JsonLines(logging.Formatter):
    """Writes each record as one JSON object: level, ts, caller, msg."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the line; a traceback is in the field `stacktrace`."""
        moment = datetime.fromtimestamp(record.created, UTC).isoformat()
        fields = {
            "level": _LEVELS.get(record.levelno, "info"),
            "ts": moment.replace("+00:00", "Z"),
            "caller": f"{record.module}.py:{record.lineno}",
            "msg": record.getMessage(),
        }
        if record.exc_info:
            fields["stacktrace"] = record.exc_text or self.formatException(
                record.exc_info
            )
        is_plain = all(value.isprintable() for value in fields.values())
        return json.dumps(fields, separators=(",", ":"), ensure_ascii=not is_plain)
