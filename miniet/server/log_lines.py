"""`JsonLines`: log lines as etcd writes them from 3.5 on, with the library zap."""

import json
import logging
from datetime import UTC, datetime
from typing import Final

_LEVELS: Final = {
    logging.DEBUG: "debug",
    logging.INFO: "info",
    logging.WARNING: "warn",
    logging.ERROR: "error",
    logging.CRITICAL: "fatal",
}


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
        return json.dumps(fields, separators=(",", ":"), ensure_ascii=False)
