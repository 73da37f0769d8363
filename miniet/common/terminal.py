"""Escape untrusted text before it reaches a terminal or a log.

Keys, member names, paths and server errors can contain control characters. Printed
raw, they can move the cursor, hide text or forge a line.
"""

import logging


def escape(text: str) -> str:
    r"""Return `text` as one line, with unprintable characters as `\n` or `\x1b`.

    Backslashes stay as they are, so escaping twice changes nothing.
    """
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)


def escape_lines(text: str) -> str:
    """Like `escape`, but keep line breaks; for messages of several lines."""
    return "\n".join(map(escape, text.split("\n")))


def get_logger(name: str) -> logging.Logger:
    """Return a logger that escapes its messages, whichever handler writes them."""
    logger = logging.getLogger(name)
    logger.addFilter(_escape_record)
    return logger


def _escape_record(record: logging.LogRecord) -> bool:
    message = record.getMessage()
    if not message.isprintable():
        record.msg, record.args = escape(message), None
    if record.exc_info:
        trace = logging.Formatter().formatException(record.exc_info)
        record.exc_text = escape_lines(trace)
    return True
