"""The console's queries about service definitions, under ``POST /ui/convert/``.

``definition`` plans one as ``kvstore service add --replace`` does. The page shows the plan, and
commits its batch through ``/ui/change``. The batch requires the stored definition to be unchanged,
so it never overwrites a later edit. It then masks the planned layers.
"""

import msgspec

from kvstore import types as t
from kvstore.changes.definitions import DefinitionOptions, plan_definition
from kvstore.changes.grants import Grants
from kvstore.changes.new_environment import SourceEnvironment
from kvstore.changes.send import Send
from kvstore.errors import Code, ConfigError, KvError
from kvstore.member.api.json.encode import encode
from kvstore.member.api.rest.bodies import Body, decode_body
from kvstore.member.api.rest.definitions import DefinitionFields
from kvstore.types import calls
from kvstore.types.definitions import Definition, checked_key, encode_definition, read_definition


class _Request(DefinitionFields):
    service: str = ""
    environment_of: str = ""


class _Service(Body):
    service: str


class _Instances(_Service):
    hosts: tuple[str, ...] = ()


async def plan(body: bytes, send: Send) -> object:
    """Return the value to store, its batch, the layers to mark and to mask, and warnings.

    Raises:
        KvError: The definition is invalid, or the caller may not read one of its layers. A new
            environment has a layer that belongs to its source.
    """
    fields = msgspec.structs.asdict(decode_body(body, _Request))
    name, source_name = fields.pop("service"), fields.pop("environment_of")
    source = await _source(send, source_name) if source_name else None
    if source is not None:
        fields["suggested"] = set(source.template(name).layers) - set(source.definition.layers)
    planned = await plan_definition(send, name, DefinitionOptions(**fields, replaces=True))
    if source is not None and planned.is_new:
        source.check_separate(planned.definition.layers)
    return {
        "value": encode_definition(planned.definition).decode(),
        "batch": msgspec.Raw(encode(planned.batch)),
        "marked": planned.marked,
        "masked": planned.masked,
        "warnings": planned.warnings,
    }


async def environment(body: bytes, send: Send) -> Definition:
    """Return the definition of a service's new environment, with a placeholder for its name.

    Raises:
        KvError: The service has no valid definition that the caller may read.
    """
    return (await _source(send, decode_body(body, _Service).service)).template()


async def grants(body: bytes, send: Send) -> object:
    """Return the permissions that ``kvstore token create --service`` grants.

    Raises:
        KvError: The service has no valid definition that the caller may read, or needs a host.
    """
    request = decode_body(body, _Instances)
    name = request.service
    definition = await _read(send, name)
    if layer := Grants().layer_without_host(definition, request.hosts):
        message = f"service {name} reads {layer}; enter the names of its machines under Hosts"
        raise KvError(Code.INVALID_ARGUMENT, message)
    permissions = Grants().with_service(name, definition, request.hosts).permissions()
    return [msgspec.Raw(encode(each)) for each in permissions]


async def _source(send: Send, name: str) -> SourceEnvironment:
    return await SourceEnvironment.read(send, name, await _read(send, name))


async def _read(send: Send, name: str) -> Definition:
    records = (await send(calls.RANGE, t.RangeRequest(checked_key(name)))).kvs
    if not records:
        message = f"service {name} has no definition; check the spelling, or add it under Services"
        raise KvError(Code.FAILED_PRECONDITION, message)
    try:
        return read_definition(records[0].value)
    except ConfigError as error:
        message = f"service {name} has an {error}; edit it on the service's page"
        raise KvError(Code.FAILED_PRECONDITION, message) from None
