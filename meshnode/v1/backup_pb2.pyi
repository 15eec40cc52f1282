from meshnode.v1 import annotations_pb2 as _annotations_pb2
from meshnode.v1 import common_pb2 as _common_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ListRepositoryStatesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListRepositoryStatesResponse(_message.Message):
    __slots__ = ("repositories", "unreadable")
    REPOSITORIES_FIELD_NUMBER: _ClassVar[int]
    UNREADABLE_FIELD_NUMBER: _ClassVar[int]
    repositories: _containers.RepeatedCompositeFieldContainer[RepositoryState]
    unreadable: _containers.RepeatedCompositeFieldContainer[RepositoryState]
    def __init__(self, repositories: _Optional[_Iterable[_Union[RepositoryState, _Mapping]]] = ..., unreadable: _Optional[_Iterable[_Union[RepositoryState, _Mapping]]] = ...) -> None: ...

class RepositoryState(_message.Message):
    __slots__ = ("id", "name", "generation", "refs_digest", "object_format", "fork_parent_id", "fork_root_id", "replication_factor", "head_chosen", "config", "unreadable")
    class ConfigEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    REFS_DIGEST_FIELD_NUMBER: _ClassVar[int]
    OBJECT_FORMAT_FIELD_NUMBER: _ClassVar[int]
    FORK_PARENT_ID_FIELD_NUMBER: _ClassVar[int]
    FORK_ROOT_ID_FIELD_NUMBER: _ClassVar[int]
    REPLICATION_FACTOR_FIELD_NUMBER: _ClassVar[int]
    HEAD_CHOSEN_FIELD_NUMBER: _ClassVar[int]
    CONFIG_FIELD_NUMBER: _ClassVar[int]
    UNREADABLE_FIELD_NUMBER: _ClassVar[int]
    id: str
    name: str
    generation: int
    refs_digest: str
    object_format: _common_pb2.ObjectFormat
    fork_parent_id: str
    fork_root_id: str
    replication_factor: int
    head_chosen: bool
    config: _containers.ScalarMap[str, str]
    unreadable: str
    def __init__(self, id: _Optional[str] = ..., name: _Optional[str] = ..., generation: _Optional[int] = ..., refs_digest: _Optional[str] = ..., object_format: _Optional[_Union[_common_pb2.ObjectFormat, str]] = ..., fork_parent_id: _Optional[str] = ..., fork_root_id: _Optional[str] = ..., replication_factor: _Optional[int] = ..., head_chosen: _Optional[bool] = ..., config: _Optional[_Mapping[str, str]] = ..., unreadable: _Optional[str] = ...) -> None: ...

class ReadRepositoryRequest(_message.Message):
    __slots__ = ("repository", "consistency", "known_oids")
    REPOSITORY_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    KNOWN_OIDS_FIELD_NUMBER: _ClassVar[int]
    repository: str
    consistency: _common_pb2.Consistency
    known_oids: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, repository: _Optional[str] = ..., consistency: _Optional[_Union[_common_pb2.Consistency, _Mapping]] = ..., known_oids: _Optional[_Iterable[str]] = ...) -> None: ...

class ReadRepositoryResponse(_message.Message):
    __slots__ = ("position", "head", "is_incremental", "data")
    POSITION_FIELD_NUMBER: _ClassVar[int]
    HEAD_FIELD_NUMBER: _ClassVar[int]
    IS_INCREMENTAL_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    position: _common_pb2.Position
    head: str
    is_incremental: bool
    data: bytes
    def __init__(self, position: _Optional[_Union[_common_pb2.Position, _Mapping]] = ..., head: _Optional[str] = ..., is_incremental: _Optional[bool] = ..., data: _Optional[bytes] = ...) -> None: ...
