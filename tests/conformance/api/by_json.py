"""Calls through the JSON gateway, with requests and answers as messages."""

import json
import warnings
from http.client import HTTPConnection
from typing import Any

from google.protobuf import json_format
from google.protobuf.message import Message

from miniet.server.gateway.paths import PATHS
from miniet.server.rpc.rpc_errors import Code
from tests.support.api_client import (
    ANSWER_SECONDS_MAX,
    Refusal,
    path_of,
    response_class,
)


class Gateway:
    """A connection to the gateway of a server."""

    def __init__(self, endpoint: str) -> None:
        self._connection = HTTPConnection(endpoint, timeout=ANSWER_SECONDS_MAX)

    def close(self) -> None:
        """End the connection."""
        self._connection.close()

    def outcome(self, name: str, request: Message, token: str | None) -> Any:
        """Make a call; return its answer or its refusal, as gRPC would have them."""
        path = f"/v3/{PATHS[path_of(name)][0]}"
        headers = {} if token is None else {"Authorization": token}
        body = json.dumps(json_format.MessageToDict(request))
        self._connection.request("POST", path, body, headers)
        with self._connection.getresponse() as reply:
            told = reply.read()
        if reply.status == 200:
            # protobuf decodes standard base64 as if it were URL-safe, and Python warns.
            with warnings.catch_warnings(action="ignore", category=FutureWarning):
                return json_format.Parse(told, response_class(name)())
        error = json.loads(told)
        return Refusal(Code(error["code"]).name, error["message"])
