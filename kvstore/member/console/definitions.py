"""``POST /ui/convert/definition``: plans a definition as ``kvstore service add --replace`` does.

The page shows the plan, and commits its batch through ``/ui/change``. The batch requires the stored
definition to be unchanged, so it never overwrites a later edit. It then masks the planned layers.
"""

import msgspec

from kvstore.changes.definitions import DefinitionOptions, plan_definition
from kvstore.changes.send import Send
from kvstore.member.api.json.encode import encode
from kvstore.member.api.rest.bodies import decode_body
from kvstore.member.api.rest.definitions import DefinitionFields
from kvstore.types.definitions import encode_definition


class _Request(DefinitionFields):
    service: str = ""
    is_suggested: bool = False


async def plan(body: bytes, send: Send) -> object:
    """Return the value to store, its batch, the layers to mark and to mask, and warnings.

    Raises:
        KvError: The definition is invalid, or the caller may not read one of its layers.
    """
    fields = msgspec.structs.asdict(decode_body(body, _Request))
    name = fields.pop("service")
    planned = await plan_definition(send, name, DefinitionOptions(**fields, replaces=True))
    return {
        "value": encode_definition(planned.definition).decode(),
        "batch": msgspec.Raw(encode(planned.batch)),
        "marked": planned.marked,
        "masked": planned.masked,
        "warnings": planned.warnings,
    }
