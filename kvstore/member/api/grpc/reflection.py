"""gRPC server reflection, for tools that have no .proto files.

etcd does not offer reflection. It exposes only the public API definition.
"""

from collections.abc import Iterable
from functools import cached_property
from typing import Annotated, Any, ClassVar, Final

import msgspec

from kvstore.errors import Code
from kvstore.member.api.grpc.decode import decode
from kvstore.member.api.grpc.encode import encode
from kvstore.member.api.grpc.interfaces import Call, MessageStream
from kvstore.member.rpc.context import CallContext
from kvstore.types import Int64, Record
from kvstore.types.base import numbered
from kvstore.types.rows import GrpcMethod, Shape
lazy from kvstore.member.api.grpc.descriptors import Descriptors, FileDescriptorProto

VERSIONS: Final = ("v1", "v1alpha")
"""Both versions use the same messages and field numbers."""


class ExtensionRequest(Record):
    """A request for an extension of a message. proto3 has no extensions."""

    containing_type: str = ""
    extension_number: Int64 = 0


class ServerReflectionRequest(Record):
    """A reflection request. One of the fields after ``host`` is set."""

    oneof: ClassVar = "message_request"

    host: str = ""
    file_by_filename: Annotated[str | None, numbered(3)] = None
    file_containing_symbol: str | None = None
    file_containing_extension: ExtensionRequest | None = None
    all_extension_numbers_of_type: str | None = None
    list_services: str | None = None


class FileDescriptorResponse(Record):
    """A file descriptor, followed by those of its imports."""

    file_descriptor_proto: list[bytes] = []


class ExtensionNumberResponse(Record):
    """The extension numbers of a message; always empty."""

    base_type_name: str = ""
    extension_number: list[Int64] = []


class ServiceResponse(Record):
    """The name of a service."""

    name: str = ""


class ListServiceResponse(Record):
    """The list of services."""

    service: list[ServiceResponse] = []


class ErrorResponse(Record):
    """A reflection error. ``error_code`` is a gRPC status code."""

    error_code: Int64 = 0
    error_message: str = ""


class ServerReflectionResponse(Record):
    """A reflection response. One of the fields after ``original_request`` is set."""

    oneof: ClassVar = "message_response"

    valid_host: str = ""
    original_request: ServerReflectionRequest = msgspec.field(
        default_factory=ServerReflectionRequest
    )
    file_descriptor_response: Annotated[FileDescriptorResponse | None, numbered(4)] = None
    all_extension_numbers_response: ExtensionNumberResponse | None = None
    list_services_response: ListServiceResponse | None = None
    error_response: ErrorResponse | None = None


CALLS: Final = tuple(
    GrpcMethod(
        "converse",
        lambda: (ServerReflectionRequest, ServerReflectionResponse),
        Shape.BIDI_STREAM,
        f"/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo",
    )
    for version in VERSIONS
)


class Reflection:
    """The ServerReflection service.

    Args:
        rows: The RPCs to describe.
    """

    def __init__(self, rows: Iterable[GrpcMethod[Any, Any]]) -> None:
        self._rows = rows

    def calls(self) -> dict[str, Call]:
        """Return the ServerReflectionInfo handler under both of its paths."""
        return {row.rpc: self.converse for row in CALLS}

    async def converse(self, stream: MessageStream, _caller: CallContext) -> None:
        """Respond to each request in order until the client half-closes."""
        while (data := await stream.receive()) is not None:
            request = decode(ServerReflectionRequest, data)
            await stream.send([encode(self.respond(request))])
            stream.mark_idle()

    @cached_property
    def _descriptors(self) -> Descriptors:
        return Descriptors(self._rows)

    def respond(self, request: ServerReflectionRequest) -> ServerReflectionResponse:
        """Return the response to one request."""
        descriptors = self._descriptors
        response = ServerReflectionResponse(request.host, request)
        if request.list_services is not None:
            services = [ServiceResponse(name) for name in sorted(descriptors.services)]
            response.list_services_response = ListServiceResponse(services)
        elif request.file_by_filename is not None:
            name = request.file_by_filename
            self._add_file(response, descriptors.files.get(name), name)
        elif request.file_containing_symbol is not None:
            name = request.file_containing_symbol
            self._add_file(response, descriptors.symbols.get(name), name)
        elif request.all_extension_numbers_of_type in descriptors.messages:
            name = request.all_extension_numbers_of_type or ""
            response.all_extension_numbers_response = ExtensionNumberResponse(name)
        elif request.file_containing_extension or request.all_extension_numbers_of_type:
            response.error_response = ErrorResponse(Code.NOT_FOUND, "extensions are not supported")
        else:
            message = "expected a request for a file, a symbol or the service list"
            response.error_response = ErrorResponse(Code.INVALID_ARGUMENT, message)
        return response

    def _add_file(
        self, response: ServerReflectionResponse, file: FileDescriptorProto | None, requested: str
    ) -> None:
        """Set the response to a file and its transitive dependencies."""
        if file is None:
            response.error_response = ErrorResponse(Code.NOT_FOUND, f"{requested} not found")
            return
        names = [file.name]
        for included in names:
            needed = self._descriptors.files[included].dependency
            names += [name for name in needed if name not in names]
        files = [encode(self._descriptors.files[name]) for name in names]
        response.file_descriptor_response = FileDescriptorResponse(files)
