"""Reads saved or pasted text, with prompts and code fences."""

import json
import re
import textwrap
from collections.abc import Iterator
from typing import Any

from miniet.common.decoding import decode

COLOUR = re.compile(r"\x1b\[[\d;?]*[a-zA-Z]")
_INVISIBLE = re.compile("[\ufeff\u200b\x1a\x00]")
_PROMPT = re.compile(
    r"""^(?:
        \ *```.*
      | (?:\([\w.-]+\)\ )?(?:
            [$%\u276f\u279c]                          # a bare prompt
          | \[?[\w.-]+@[\w.-]+[^\n$#%]{0,200}[$#%]    # user@host:~$
          | \w*sh-[\d.]+[$#] | [/~]\S*\ [$#]          # sh-5.1#, / #
        )(?:\ (?:.*\\\n)*.*)?
      | (?:PS\ [/A-Z]|[A-Z]:\\)[^\n>]*>.*             # PowerShell, cmd
    )$""",
    re.MULTILINE | re.VERBOSE,
)
_JSON_START = re.compile(r'^[ \t]*(?=\{\s*"|\[\s*\{)', re.MULTILINE)
# A control character, or one character between zeros. Longer text between zeros, and
# runs of zeros, also occur in logs.
_BINARY = re.compile(r"[\x01-\x06\x0e-\x19]|\0[^\0](?=\0)")


def is_text(head: bytes) -> bool:
    """Return whether the first bytes of a file decode to text."""
    text = decode(head[:512])
    return len(_BINARY.findall(text)) <= len(text) // 50


def clean(text: str) -> str:
    """Blank out shell prompts and code fences; remove colours and indentation."""
    text = _INVISIBLE.sub("", COLOUR.sub("", text)).replace("\xa0", " ")
    return textwrap.dedent(_PROMPT.sub("", text.replace("\r\n", "\n")))


def json_documents(text: str) -> Iterator[Any]:
    """Yield the JSON documents that start a line, ignoring text between them.

    Raises:
        ValueError: a document is invalid or truncated.
    """
    position = 0
    while start := _JSON_START.search(text, position):
        document, position = json.JSONDecoder().raw_decode(text, start.end())
        yield document
        # The next document follows without a line break.
        while text.startswith('{"', position):
            document, position = json.JSONDecoder().raw_decode(text, position)
            yield document


def mappings(document: Any) -> Iterator[dict[str, Any]]:
    """Yield every mapping in a document once, however often YAML aliases repeat it."""
    seen: set[int] = set()
    stack = [document]
    while stack:
        node = stack.pop()
        if isinstance(node, dict | list) and id(node) not in seen:
            seen.add(id(node))
            if isinstance(node, dict):
                yield node
            stack += reversed(node.values() if isinstance(node, dict) else node)
