from meshnode.v1 import annotations_pb2 as _annotations_pb2
from meshnode.v1 import common_pb2 as _common_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class SmallPacks(_message.Message):
    __slots__ = ("packs", "together", "takes_tickets")
    PACKS_FIELD_NUMBER: _ClassVar[int]
    TOGETHER_FIELD_NUMBER: _ClassVar[int]
    TAKES_TICKETS_FIELD_NUMBER: _ClassVar[int]
    packs: _containers.RepeatedCompositeFieldContainer[SmallPack]
    together: bool
    takes_tickets: bool
    def __init__(self, packs: _Optional[_Iterable[_Union[SmallPack, _Mapping]]] = ..., together: _Optional[bool] = ..., takes_tickets: _Optional[bool] = ...) -> None: ...

class SmallPack(_message.Message):
    __slots__ = ("header", "data", "request_id", "ticket")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    TICKET_FIELD_NUMBER: _ClassVar[int]
    header: TransportHeader
    data: bytes
    request_id: str
    ticket: str
    def __init__(self, header: _Optional[_Union[TransportHeader, _Mapping]] = ..., data: _Optional[bytes] = ..., request_id: _Optional[str] = ..., ticket: _Optional[str] = ...) -> None: ...

class SmallPackReport(_message.Message):
    __slots__ = ("position", "data", "made", "code", "detail", "error", "following", "ticket")
    POSITION_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    MADE_FIELD_NUMBER: _ClassVar[int]
    CODE_FIELD_NUMBER: _ClassVar[int]
    DETAIL_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    FOLLOWING_FIELD_NUMBER: _ClassVar[int]
    TICKET_FIELD_NUMBER: _ClassVar[int]
    position: _common_pb2.Position
    data: bytes
    made: _common_pb2.Position
    code: str
    detail: str
    error: bytes
    following: _containers.RepeatedCompositeFieldContainer[SmallPackReport]
    ticket: str
    def __init__(self, position: _Optional[_Union[_common_pb2.Position, _Mapping]] = ..., data: _Optional[bytes] = ..., made: _Optional[_Union[_common_pb2.Position, _Mapping]] = ..., code: _Optional[str] = ..., detail: _Optional[str] = ..., error: _Optional[bytes] = ..., following: _Optional[_Iterable[_Union[SmallPackReport, _Mapping]]] = ..., ticket: _Optional[str] = ...) -> None: ...

class TransportHeader(_message.Message):
    __slots__ = ("repository", "consistency", "protocol_version", "forwarded", "actor", "may_create", "since", "request_key")
    REPOSITORY_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_VERSION_FIELD_NUMBER: _ClassVar[int]
    FORWARDED_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    MAY_CREATE_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    REQUEST_KEY_FIELD_NUMBER: _ClassVar[int]
    repository: str
    consistency: _common_pb2.Consistency
    protocol_version: int
    forwarded: bool
    actor: str
    may_create: bool
    since: _common_pb2.Position
    request_key: str
    def __init__(self, repository: _Optional[str] = ..., consistency: _Optional[_Union[_common_pb2.Consistency, _Mapping]] = ..., protocol_version: _Optional[int] = ..., forwarded: _Optional[bool] = ..., actor: _Optional[str] = ..., may_create: _Optional[bool] = ..., since: _Optional[_Union[_common_pb2.Position, _Mapping]] = ..., request_key: _Optional[str] = ...) -> None: ...

class InfoRefsRequest(_message.Message):
    __slots__ = ("header", "service")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    header: TransportHeader
    service: str
    def __init__(self, header: _Optional[_Union[TransportHeader, _Mapping]] = ..., service: _Optional[str] = ...) -> None: ...

class TransportChunk(_message.Message):
    __slots__ = ("header", "data", "small")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    SMALL_FIELD_NUMBER: _ClassVar[int]
    header: TransportHeader
    data: bytes
    small: bool
    def __init__(self, header: _Optional[_Union[TransportHeader, _Mapping]] = ..., data: _Optional[bytes] = ..., small: _Optional[bool] = ...) -> None: ...

class TransportResponse(_message.Message):
    __slots__ = ("position", "data")
    POSITION_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    position: _common_pb2.Position
    data: bytes
    def __init__(self, position: _Optional[_Union[_common_pb2.Position, _Mapping]] = ..., data: _Optional[bytes] = ...) -> None: ...
