"""Parses etcd's configuration file and manifests, for the server and the doctor."""

from typing import IO, Any

import yaml
from yaml.composer import Composer


def load_config(source: str | IO[bytes]) -> Any:
    """Return the YAML document in `source`.

    Raises:
        ValueError: it is invalid, or nested too deeply.
    """
    try:
        return yaml.load(source, _Loader if yaml.__with_libyaml__ else yaml.SafeLoader)
    except (yaml.YAMLError, ValueError, RecursionError) as error:
        raise ValueError(" ".join(str(error).split())) from error


class StringLoader(yaml.BaseLoader):
    """Loads scalars as strings and null as the empty string, and applies merge keys."""

    def construct_scalar(self, node: Any) -> Any:
        value = super().construct_scalar(node)
        return (
            "" if not node.style and value in ("null", "Null", "NULL", "~") else value
        )

    def construct_mapping(self, node: Any, deep: bool = False) -> Any:
        own = super().construct_mapping(node, deep)
        shared = own.pop("<<", [])
        for each in shared if isinstance(shared, list) else [shared]:
            own = each | own if isinstance(each, dict) else own
        return own


if yaml.__with_libyaml__:

    class _Loader(Composer, yaml.CSafeLoader):
        """A YAML loader that parses with libyaml, but builds the tree in Python.

        libyaml accepts tabs where etcd does, unlike PyYAML's Python parser. Building
        the tree in C would overflow the stack on deeply nested input.
        """

        def __init__(self, source: str | IO[bytes]) -> None:
            yaml.CSafeLoader.__init__(self, source)
            Composer.__init__(self)
