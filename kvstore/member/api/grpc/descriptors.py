"""Protobuf descriptors for gRPC reflection, generated from the RPC table.

The messages here are the subset of ``google/protobuf/descriptor.proto`` that we need.
"""

from collections.abc import Iterable
from enum import IntEnum
from typing import Annotated, Any, Final

from msgspec import Struct

from kvstore.types import (
    AlarmType,
    Compare,
    DeleteRangeRequest,
    Event,
    Int64,
    KeyValue,
    Permission,
    PermissionType,
    PutRequest,
    Record,
    RequestOp,
    ResponseHeader,
    TxnResponse,
    UserAddOptions,
)
from kvstore.types.base import numbered
from kvstore.types.rows import GrpcMethod, Shape
from kvstore.types.schema import Field, FieldKind, fields_of, json_name

_SHARED: Final[dict[type[Struct], str]] = {
    ResponseHeader: "etcdserverpb",
    PutRequest: "etcdserverpb",
    DeleteRangeRequest: "etcdserverpb",
    Compare: "etcdserverpb",
    RequestOp: "etcdserverpb",
    TxnResponse: "etcdserverpb",
    KeyValue: "mvccpb",
    Event: "mvccpb",
    Permission: "authpb",
    UserAddOptions: "authpb",
}
"""Packages of shared messages. Any other message belongs to the package of its RPC."""

_ENUMS: Final[dict[type[IntEnum], str]] = {
    AlarmType: "etcdserverpb.AlarmType",
    PermissionType: "authpb.Permission.Type",
}
"""Full names of special enums. Any other enum keeps our name and is nested in its message."""

_TYPES: Final = {
    FieldKind.INT64: 3,
    FieldKind.UINT64: 4,
    FieldKind.BOOL: 8,
    FieldKind.STRING: 9,
    FieldKind.MESSAGE: 11,
    FieldKind.BYTES: 12,
    FieldKind.UINT32: 13,
    FieldKind.ENUM: 14,
}
_OPTIONAL, _REPEATED = 1, 3


class EnumValueDescriptorProto(Record):
    """An enum value."""

    name: str = ""
    number: Int64 | None = None


class EnumDescriptorProto(Record):
    """An enum."""

    name: str = ""
    value: list[EnumValueDescriptorProto] = []


class FieldDescriptorProto(Record):
    """A field of a message."""

    name: str = ""
    number: Annotated[Int64, numbered(3)] = 0
    label: Int64 = 0
    type: Int64 = 0
    type_name: str = ""
    oneof_index: Annotated[Int64 | None, numbered(9)] = None
    json_name: str = ""


class OneofDescriptorProto(Record):
    """A oneof of a message."""

    name: str = ""


class DescriptorProto(Record):
    """A message."""

    name: str = ""
    field: list[FieldDescriptorProto] = []
    enum_type: Annotated[list[EnumDescriptorProto], numbered(4)] = []
    oneof_decl: Annotated[list[OneofDescriptorProto], numbered(8)] = []


class MethodDescriptorProto(Record):
    """An RPC method."""

    name: str = ""
    input_type: str = ""
    output_type: str = ""
    client_streaming: Annotated[bool, numbered(5)] = False
    server_streaming: bool = False


class ServiceDescriptorProto(Record):
    """A service and its methods."""

    name: str = ""
    method: list[MethodDescriptorProto] = []


class FileDescriptorProto(Record):
    """The contents of one package."""

    name: str = ""
    package: str = ""
    dependency: list[str] = []
    message_type: list[DescriptorProto] = []
    enum_type: list[EnumDescriptorProto] = []
    service: list[ServiceDescriptorProto] = []
    syntax: Annotated[str, numbered(12)] = "proto3"


class Descriptors:
    """Descriptors of services, messages and enums, in one file per package.

    Args:
        calls: The RPCs to describe, along with every type that they use.
    """

    def __init__(self, calls: Iterable[GrpcMethod[Any, Any]]) -> None:
        self.files: dict[str, FileDescriptorProto] = {}
        self.services: dict[str, ServiceDescriptorProto] = {}
        self.messages: dict[str, DescriptorProto] = {}
        self.symbols: dict[str, FileDescriptorProto] = {}
        """The file that defines each fully qualified name."""
        for row in calls:
            if row.rpc[1:].replace("/", ".") not in self.symbols:
                self._add_call(row)

    def _add_call(self, row: GrpcMethod[Any, Any]) -> None:
        full_name, name = row.service, row.rpc.rpartition("/")[2]
        package, _, service = full_name.rpartition(".")
        file = self._file(package)
        if full_name not in self.services:
            self.symbols[full_name] = file
            self.services[full_name] = ServiceDescriptorProto(service)
            file.service.append(self.services[full_name])
        self.symbols[f"{full_name}.{name}"] = file
        method = MethodDescriptorProto(
            name,
            self._message(row.request, file),
            self._message(row.response, file),
            client_streaming=row.shape is Shape.BIDI_STREAM,
            server_streaming=row.shape.is_stream,
        )
        self.services[full_name].method.append(method)

    def _file(self, package: str) -> FileDescriptorProto:
        name = f"kvstore/{package}.proto"
        return self.files.setdefault(name, FileDescriptorProto(name, package))

    def _message(self, record: type[Struct], user: FileDescriptorProto) -> str:
        """Describe a message if it is new, and return the name by which ``user`` refers to it."""
        file = self._file(_SHARED.get(record, user.package))
        if file is not user and file.name not in user.dependency:
            user.dependency.append(file.name)
        name = f"{file.package}.{record.__name__}"
        if name not in self.messages:
            message = self.messages[name] = DescriptorProto(record.__name__)
            self.symbols[name] = file
            file.message_type.append(message)
            for field in fields_of(record):
                message.field.append(self._field(field, message, file))
                self.symbols[f"{name}.{field.name}"] = file
        return f".{name}"

    def _field(
        self, field: Field, message: DescriptorProto, file: FileDescriptorProto
    ) -> FieldDescriptorProto:
        descriptor = FieldDescriptorProto(
            field.name,
            field.number,
            _OPTIONAL if field.repeated is None else _REPEATED,
            _TYPES[field.kind],
            json_name=json_name(field.name),
        )
        if field.message is not None:
            descriptor.type_name = self._message(field.message, file)
        if field.enum_type is not None:
            descriptor.type_name = self._enum(field.enum_type, message, file)
        if field.oneof is not None:
            descriptor.oneof_index = 0
            message.oneof_decl = [OneofDescriptorProto(field.oneof)]
        return descriptor

    def _enum(
        self, enum_type: type[IntEnum], message: DescriptorProto, file: FileDescriptorProto
    ) -> str:
        scope = f"{file.package}.{message.name}"
        name = _ENUMS.get(enum_type, f"{scope}.{enum_type.__name__}")
        if name not in self.symbols:
            self.symbols[name] = file
            values = [EnumValueDescriptorProto(item.name, item.value) for item in enum_type]
            descriptor = EnumDescriptorProto(name.rpartition(".")[2], values)
            (message if name.startswith(f"{scope}.") else file).enum_type.append(descriptor)
        return f".{name}"
