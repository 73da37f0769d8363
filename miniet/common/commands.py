"""Build the shell commands that miniet prints. Users paste them into production.

A command is an argument list; only this module turns it into shell text. An etcdctl
command always names its endpoint, so neither etcdctl's default nor a variable in the
user's shell can send it to another cluster.
"""

import os
import shlex
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Self

ENDPOINT_VARIABLE = "EXAMINED_ENDPOINT"
"""Shell variable that stands in for the endpoint when only files were examined."""
ASK_PASSWORD = "--password="
"""Makes etcdctl and miniet prompt for the password, ignoring the environment."""


@dataclass(frozen=True, slots=True)
class Placeholder:
    """An argument that the user supplies in a shell variable.

    The shell rejects the command while the variable is unset or empty.
    """

    variable: str
    prefix: str = ""
    suffix: str = ""

    def __str__(self) -> str:
        prefix, suffix = (text and quote(text) for text in (self.prefix, self.suffix))
        return f'{prefix}"${{{self.variable}:?}}"{suffix}'


Argument = str | Placeholder


@dataclass(frozen=True, slots=True)
class ShellCommand:
    """One command or a pipeline (`a | b`); `str()` returns one line of shell text."""

    stages: tuple[tuple[Argument, ...], ...]

    def __or__(self, other: ShellCommand) -> ShellCommand:
        return ShellCommand(self.stages + other.stages)

    def __str__(self) -> str:
        return " | ".join(map(join, self.stages))

    @property
    def arguments(self) -> tuple[str, ...]:
        """The argument list for `subprocess`; empty if the command needs a shell."""
        words = tuple(word for word in self.stages[0] if isinstance(word, str))
        return words if self.stages == (words,) else ()


def command(*arguments: Argument) -> ShellCommand:
    """Return the command with these arguments, the program first."""
    return ShellCommand((arguments,))


def join(arguments: Iterable[Argument]) -> str:
    """Return arguments as shell text."""
    return " ".join(
        quote(word) if isinstance(word, str) else str(word) for word in arguments
    )


def script(lines: Iterable[str]) -> str:
    """Join commands so that, pasted together, they stop at the first failure."""
    return " &&\n".join(lines)


def quote(word: str) -> str:
    """Quote one argument for a POSIX shell, using printable characters only.

    A trailing newline needs `$'...'`, which dash lacks. No program can receive a NUL.
    """
    if word.isprintable():
        # zsh expands a leading equals sign, which shlex considers safe.
        quoted = shlex.quote(word)
        return f"'{word}'" if quoted.startswith("=") else quoted
    body = word.rstrip("\n")  # command substitution would drop trailing newlines
    pattern = "".join(
        chr(byte) if bytes([byte]).isalnum() or byte in b"/._=:" else f"\\{byte:03o}"
        for byte in body.encode(errors="surrogateescape")
    )
    return f"\"$(printf '{pattern}')\"" + "$'\\n'" * (len(word) - len(body))


@dataclass(frozen=True, slots=True)
class Etcdctl:
    """Builds etcdctl commands for one endpoint: `Etcdctl(url)("alarm", "list")`."""

    endpoint: str = ""
    """The server's endpoint. If it is empty, commands read it from the shell variable
    named by `ENDPOINT_VARIABLE`."""
    flags: tuple[str, ...] = ()
    """TLS and user flags as `--name=value`. Never a password."""
    environment: Mapping[str, str] = field(
        default_factory=lambda: os.environ, repr=False, compare=False
    )
    """Variables of the shell that the commands will be pasted into."""
    selects_api: bool = False
    """Set ETCDCTL_API=3, because etcdctl 3.3 defaults to the v2 API."""

    @classmethod
    def parse(cls, access: str, endpoint: str = "") -> Self:
        """Parse shell-quoted flags; use `endpoint` if they lack `--endpoints`."""
        flags = []
        for word in shlex.split(access):
            if word.startswith("--endpoints="):
                endpoint = word.partition("=")[2]
            else:
                flags.append(word)
        return cls(endpoint, tuple(flags))

    def at(self, endpoint: str) -> Self:
        """Return the builder for another member of the same cluster."""
        return replace(self, endpoint=endpoint)

    def __call__(self, *arguments: Argument) -> ShellCommand:
        """Return the command. Pass global flags in their long form, `--name=value`."""
        target: Argument = f"--endpoints={self.endpoint}"
        if not self.endpoint:
            target = Placeholder(ENDPOINT_VARIABLE, "--endpoints=")
        # Make sure that the command reaches this endpoint in any shell. If
        # ETCDCTL_DISCOVERY_SRV is set there, etcdctl prefers it to --endpoints. With an
        # empty --discovery-srv, etcdctl either ignores that variable or exits with an
        # error.
        words = ["--discovery-srv=", *self._access(), *arguments]
        return command(*self._overrides(words), "etcdctl", target, *words)

    def miniet(self, subcommand: str, *arguments: Argument) -> ShellCommand:
        """Return a miniet command for the same endpoint, with the same credentials."""
        flags = [
            flag.removesuffix("=true") if flag.startswith("--insecure-") else flag
            for flag in self._access()
            if not flag.startswith("--insecure-transport=")
        ]
        target = self.endpoint or Placeholder(ENDPOINT_VARIABLE)
        return command("miniet", subcommand, target, *flags, *arguments)

    def curl(self, path: str, output: str) -> ShellCommand:
        """Return the command that saves an HTTP page of the server to a file."""
        words: list[Argument] = ["curl", "-fsSg", "-o", output]
        for name, _, value in (flag.partition("=") for flag in self.flags):
            if name in ("--cacert", "--cert", "--key"):
                words += [name, value]
            elif name == "--insecure-skip-tls-verify":
                words.append("--insecure")
        if not self.endpoint:
            return command(*words, Placeholder(ENDPOINT_VARIABLE, suffix=path))
        scheme, _, address = self.endpoint.rpartition("://")
        if scheme.startswith("unix"):
            words += ["--unix-socket", address]
            scheme, address = scheme.replace("unix", "http"), "localhost"
        return command(*words, f"{scheme or 'http'}://{address}{path}")

    def _access(self) -> list[str]:
        """Return the flags, omitting `--user` if ETCDCTL_USER supplies that user."""
        if ASK_PASSWORD in self.flags:
            return list(self.flags)
        user = self.environment.get("ETCDCTL_USER", "").partition(":")[0]
        return [flag for flag in self.flags if flag != f"--user={user}"]

    def _overrides(self, words: Iterable[Argument]) -> list[str]:
        """Return the `env` prefix that hides conflicting variables, if there are any.

        etcdctl exits if both a flag and its environment variable are set.
        """
        flags = ["--endpoints", *map(str, words)]
        names = {flag_variable("ETCDCTL", flag) for flag in flags if flag[:2] == "--"}
        prefix = []
        for name in sorted(names & self.environment.keys()):
            prefix += ["-u", name]
        if self.selects_api or self.environment.get("ETCDCTL_API", "3") != "3":
            prefix.append("ETCDCTL_API=3")
        return ["env", *prefix] if prefix else []


def has_other_password(user: str, password: str) -> bool:
    """Return whether etcdctl's variables would give `user` a different password."""
    name, colon, inline = os.environ.get("ETCDCTL_USER", "").partition(":")
    if colon and name == user and inline != password:
        return True
    return bool(user) and os.environ.get("ETCDCTL_PASSWORD", "") not in ("", password)


def flag_variable(program: str, flag: str) -> str:
    """Return the environment variable that corresponds to a flag.

    For `ETCD` and `--data-dir=x`, that is `ETCD_DATA_DIR`.
    """
    name = flag.removeprefix("--").partition("=")[0]
    return f"{program}_{name.upper().replace('-', '_')}"
