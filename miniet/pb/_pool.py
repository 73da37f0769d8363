"""What all generated modules of this package share, instead of protobuf's own."""

from collections.abc import Callable
from typing import Any

from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor import FileDescriptor
from google.protobuf.internal import enum_type_wrapper
from google.protobuf.message import Message

POOL = descriptor_pool.DescriptorPool()
"""Not the process-wide default pool: see the package's docstring."""

class_of: Callable[[Any], type[Message]] = (
    getattr(message_factory, "GetMessageClass", None)
    or message_factory.MessageFactory(POOL).GetPrototype  # before protobuf 4.22
)
"""Return the class of a message descriptor."""


def is_repeated(field: Any) -> bool:
    """Return whether a field is repeated; newer protobuf has no `label`."""
    if hasattr(field, "is_repeated"):
        return field.is_repeated
    return field.label == field.LABEL_REPEATED


def build(file: FileDescriptor, module_name: str, module: dict[str, object]) -> None:
    """Put the enums and message classes of a file into its generated module.

    protobuf's `builder` does the same, but registers each class in the default pool
    as well, if protobuf runs without its C extension.
    """
    for name, enum in file.enum_types_by_name.items():
        module[f"_{name.upper()}"] = enum
        module[name] = enum_type_wrapper.EnumTypeWrapper(enum)
        module.update((value.name, value.number) for value in enum.values)
    for name, service in file.services_by_name.items():
        module[f"_{name.upper()}"] = service
    for name, message in file.message_types_by_name.items():
        message_class = class_of(message)
        message_class.__module__ = module_name
        module[name] = message_class
