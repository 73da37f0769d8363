"""Describes the Python and command-line surface of miniet, and finds what it lost.

A description maps each public class to its attributes, and each callable to a signature
such as `key,limit=,*,revision=`. The records up to fb4ab1e also list every module.
"""

import dataclasses
import inspect
import pkgutil
import re
from importlib import import_module

import click

PUBLIC = ("miniet", "miniet.client", "miniet.testing", "miniet.testing.api")
"""The modules that `docs/api.md` calls public."""
DOCUMENTED = (
    "miniet.client.slow:SlowClient",
    "miniet.clock:ManualClock",
    "miniet.evidence:collect",
    "miniet.lease:Lessor",
    "miniet.memory.compare:compare",
    "miniet.mvcc:TreeIndex",
    "miniet.pb.rpc_pb2:TxnRequest",
    "miniet.raft:Entry",
    "miniet.raft:MemoryStorage",
)
"""The names of other modules that the manual uses."""


def public_names():
    """Return every public `module:name`."""
    names = list(DOCUMENTED)
    for path in PUBLIC:
        module = import_module(path)
        defined = [
            name
            for name, value in vars(module).items()
            if getattr(value, "__module__", "") == path and not name.startswith("_")
        ]
        names += [f"{path}:{name}" for name in getattr(module, "__all__", defined)]
    return sorted(names)


def describe():
    """Return the public surface of the installed miniet."""
    return {
        "names": {
            name: " ".join(_members(pkgutil.resolve_name(name)))
            for name in public_names()
        },
        "flags": {path: " ".join(each) for path, each in flags().items()},
    }


def command_group():
    """Return the click group of `miniet`."""
    try:
        from miniet.cli.group import main
    except ImportError:  # the first release
        from miniet.cli import main
    return main


def flags():
    """Return the flags of each command."""

    def walk(command, path):
        context = click.Context(command)
        options = command.get_params(context)
        names = [name for each in options for name in each.opts + each.secondary_opts]
        yield path, sorted(name for name in names if name.startswith("-"))
        if isinstance(command, click.Group):
            for name in command.list_commands(context):
                yield from walk(command.get_command(context, name), f"{path} {name}")

    return dict(walk(command_group(), "miniet"))


def lost_modules(modules):
    """Yield each import path that fails, and each name missing from its module."""
    for path, names in modules.items():
        try:
            module = import_module(path)
        except ImportError:
            yield path
        else:
            yield from (f"{path}:{n}" for n in names.split() if not hasattr(module, n))


def lost_names(names):
    """Yield each exported name, attribute or call that no longer works."""
    for name, members in names.items():
        try:
            owner = pkgutil.resolve_name(name)
        except ImportError, AttributeError:
            yield f"{name} is missing"
            continue
        for member in members.split():
            attribute, is_call, signature = member.removesuffix(")").partition("(")
            path = f"{name}.{attribute}".removesuffix(".")
            if attribute and attribute not in _attributes(owner):
                yield f"{path} is missing"
            elif is_call:
                value = getattr(owner, attribute) if attribute else owner
                yield from (f"{path} {each}" for each in broken_calls(signature, value))


def broken_calls(signature, function):
    """Yield the reasons why a call that fits `signature` may not fit `function`."""
    wrapper = function.__init__ if inspect.isclass(function) else function
    renamed = getattr(wrapper, "renamed_arguments", {})
    signature = re.sub(r"\w+", lambda name: renamed.get(name[0], name[0]), signature)
    old_order, old_names, old_required = _parse(signature)
    order, names, required = _parse(_signature(function) or "")
    if (missing := old_names - names) and "**=" not in (_signature(function) or ""):
        yield f"rejects {', '.join(sorted(missing))}"
    elif order[: len(old_order)] != old_order:
        yield "has a different positional order"
    if added := required - old_required:
        yield f"requires {', '.join(sorted(added))}"


def _parse(signature):
    words = [word for word in signature.split(",") if word not in ("", "*")]
    positional = signature.partition("*")[0].replace("=", "").split(",")
    return (
        [name for name in positional if name],
        {word.removesuffix("=") for word in words},
        {word for word in words if not word.endswith("=")},
    )


def _signature(function):
    try:
        parameters = inspect.signature(function).parameters.values()
    except TypeError, ValueError:
        return None
    if inspect.isclass(function) and dataclasses.is_dataclass(function):
        parameters = _declared(function, parameters)
    words = []
    for each in parameters:
        if each.kind in (each.VAR_POSITIONAL, each.KEYWORD_ONLY) and "*" not in words:
            words.append("*")
        if each.kind == each.VAR_KEYWORD:
            words.append("**=")
        elif each.kind != each.VAR_POSITIONAL and each.name != "self":
            words.append(each.name + "=" * (each.default is not each.empty))
    return ",".join(words)


def _declared(cls, parameters):
    """Use the fields if the constructor is generated lazily, as in c4bcd10."""
    if not any(each.kind == each.VAR_KEYWORD for each in parameters):
        return parameters
    make, missing = inspect.Parameter, dataclasses.MISSING
    return [
        make(
            each.name,
            make.KEYWORD_ONLY if each.kw_only else make.POSITIONAL_OR_KEYWORD,
            default=make.empty
            if each.default is each.default_factory is missing
            else 0,
        )
        for each in dataclasses.fields(cls)
        if each.init
    ]


def _attributes(cls):
    return {*dir(cls), *getattr(cls, "__dataclass_fields__", ())}


def _members(value):
    """Yield `(signature)`, then the attributes that miniet itself defines."""
    if not str(getattr(value, "__module__", "")).startswith("miniet"):
        return
    # The constructors of enums and protocols belong to Python.
    is_foreign = hasattr(value, "__members__") or getattr(value, "_is_protocol", False)
    if not is_foreign and (signature := _signature(value)) is not None:
        yield f"({signature})"
    if not inspect.isclass(value):
        return
    bases = [each for each in value.__mro__ if not each.__module__.startswith("miniet")]
    inherited = {name for base in bases for name in dir(base)}
    for name in sorted(_attributes(value) - inherited):
        if not name.startswith("_"):
            member = getattr(value, name, None)
            # A `cached_property` is a routine too.
            is_method = inspect.isroutine(member) and callable(member)
            yield f"{name}({_signature(member)})" if is_method else name
