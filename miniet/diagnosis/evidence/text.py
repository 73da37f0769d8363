"""Reads saved or pasted text: any Unicode encoding, with prompts and code fences."""

import codecs
import json
import re
import textwrap
from collections.abc import Iterator
from typing import Any

_BOMS = (
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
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
_BINARY = re.compile(rb"[\x01-\x06\x0e-\x19]")


def encoding_of(head: bytes) -> str | None:
    """Return the encoding of a file from its first bytes; None if it is not text."""
    for mark, encoding in _BOMS:
        if head.startswith(mark):
            return encoding
    head = head[:512]
    for high, encoding in ((1, "utf-16-le"), (0, "utf-16-be")):
        if head[high::2].count(0) > len(head) * 0.4 and 0 not in head[1 - high :: 2]:
            return encoding
    return None if len(_BINARY.findall(head)) > len(head) // 50 else "utf-8-sig"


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
