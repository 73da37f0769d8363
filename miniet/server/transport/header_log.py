"""Keep the headers of clients out of the log.

At debug level, `hpack` logs every header that it decodes, auth tokens included. These
filters drop its records while the server reads from a client. Other users of `hpack` in
the same program, such as an HTTP/2 client, keep their log.
"""

import logging
from contextvars import ContextVar
from typing import Final

IS_READING_CLIENT: Final = ContextVar("miniet_is_reading_client", default=False)


def _is_not_about_client(record: logging.LogRecord) -> bool:
    return not IS_READING_CLIENT.get()


logging.getLogger("hpack.hpack").addFilter(_is_not_about_client)
logging.getLogger("hpack.table").addFilter(_is_not_about_client)
