from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Optional as _Optional

DESCRIPTOR: _descriptor.FileDescriptor

class CaptureRequest(_message.Message):
    __slots__ = ("label", "reset_peak", "with_snapshot")
    LABEL_FIELD_NUMBER: _ClassVar[int]
    RESET_PEAK_FIELD_NUMBER: _ClassVar[int]
    WITH_SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    label: str
    reset_peak: bool
    with_snapshot: bool
    def __init__(self, label: _Optional[str] = ..., reset_peak: _Optional[bool] = ..., with_snapshot: _Optional[bool] = ...) -> None: ...

class CaptureResponse(_message.Message):
    __slots__ = ("json",)
    JSON_FIELD_NUMBER: _ClassVar[int]
    json: bytes
    def __init__(self, json: _Optional[bytes] = ...) -> None: ...

class SetTracingRequest(_message.Message):
    __slots__ = ("on", "frame_count")
    ON_FIELD_NUMBER: _ClassVar[int]
    FRAME_COUNT_FIELD_NUMBER: _ClassVar[int]
    on: bool
    frame_count: int
    def __init__(self, on: _Optional[bool] = ..., frame_count: _Optional[int] = ...) -> None: ...

class SetTracingResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class InspectRequest(_message.Message):
    __slots__ = ("key", "prefix", "limit")
    KEY_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    prefix: bool
    limit: int
    def __init__(self, key: _Optional[bytes] = ..., prefix: _Optional[bool] = ..., limit: _Optional[int] = ...) -> None: ...

class InspectResponse(_message.Message):
    __slots__ = ("json",)
    JSON_FIELD_NUMBER: _ClassVar[int]
    json: bytes
    def __init__(self, json: _Optional[bytes] = ...) -> None: ...
