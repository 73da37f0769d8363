from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class KeyValueColumns(_message.Message):
    __slots__ = ("key", "create_revision", "mod_revision", "version", "last_value", "lease")
    KEY_FIELD_NUMBER: _ClassVar[int]
    CREATE_REVISION_FIELD_NUMBER: _ClassVar[int]
    MOD_REVISION_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    LAST_VALUE_FIELD_NUMBER: _ClassVar[int]
    LEASE_FIELD_NUMBER: _ClassVar[int]
    key: _containers.RepeatedScalarFieldContainer[bytes]
    create_revision: _containers.RepeatedScalarFieldContainer[int]
    mod_revision: _containers.RepeatedScalarFieldContainer[int]
    version: _containers.RepeatedScalarFieldContainer[int]
    last_value: bytes
    lease: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, key: _Optional[_Iterable[bytes]] = ..., create_revision: _Optional[_Iterable[int]] = ..., mod_revision: _Optional[_Iterable[int]] = ..., version: _Optional[_Iterable[int]] = ..., last_value: _Optional[bytes] = ..., lease: _Optional[_Iterable[int]] = ...) -> None: ...

class BareKeyValues(_message.Message):
    __slots__ = ("pairs",)
    class BareKeyValue(_message.Message):
        __slots__ = ("key", "create_revision", "mod_revision", "version", "lease")
        KEY_FIELD_NUMBER: _ClassVar[int]
        CREATE_REVISION_FIELD_NUMBER: _ClassVar[int]
        MOD_REVISION_FIELD_NUMBER: _ClassVar[int]
        VERSION_FIELD_NUMBER: _ClassVar[int]
        LEASE_FIELD_NUMBER: _ClassVar[int]
        key: bytes
        create_revision: int
        mod_revision: int
        version: int
        lease: int
        def __init__(self, key: _Optional[bytes] = ..., create_revision: _Optional[int] = ..., mod_revision: _Optional[int] = ..., version: _Optional[int] = ..., lease: _Optional[int] = ...) -> None: ...
    PAIRS_FIELD_NUMBER: _ClassVar[int]
    pairs: _containers.RepeatedCompositeFieldContainer[BareKeyValues.BareKeyValue]
    def __init__(self, pairs: _Optional[_Iterable[_Union[BareKeyValues.BareKeyValue, _Mapping]]] = ...) -> None: ...

class EncodedKeyValues(_message.Message):
    __slots__ = ("pairs",)
    PAIRS_FIELD_NUMBER: _ClassVar[int]
    pairs: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, pairs: _Optional[_Iterable[bytes]] = ...) -> None: ...
