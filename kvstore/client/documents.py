"""The request that stores a configuration file, or a patch, under a prefix."""

import json
import logging
from collections.abc import Mapping, Sequence
from typing import Any

import kvstore.types as t
from kvstore.client.prefix_history import rollout_settings
from kvstore.client.transport.base import Failover
from kvstore.client.transport.json_codec import Data, as_bytes
from kvstore.client.transport.retry import is_unknown_call
from kvstore.errors import KvError
from kvstore.types import calls

log = logging.getLogger("kvstore.client")


async def apply_document(
    transport: Failover[Any],
    prefix: Data,
    document: Mapping[str, Any] | Data,
    *,
    file_format: str,
    profile: str,
    patch: bool,
    dry_run: bool,
    if_match: str,
    steps: Sequence[str],
    bake: float,
    prune: bool | None,
    force: bool,
    unmask: bool,
) -> t.ConfigApplyResponse:
    """Implement ``Store.apply``."""
    if isinstance(document, Mapping):
        # Unlike msgspec, this rejects NaN instead of writing null, which would delete a key.
        document, file_format = json.dumps(dict(document), allow_nan=False), "json"
    request = t.ConfigApplyRequest(
        as_bytes("prefix", prefix),
        as_bytes("document", document),
        "json" if patch else file_format,
        profile,
        patch,
        keep=prune is False,
        dry_run=dry_run,
        prune=bool(prune),
        force=force,
        unmask=unmask,
        if_match=[if_match.removeprefix("W/").strip('"')] if if_match else [],
    )
    if steps:
        request.rollout = rollout_settings(steps, bake)
    try:
        response = await transport.invoke(calls.CONFIG_APPLY, request)
    except KvError as error:
        if is_unknown_call(error):
            error.hint = "this server cannot store a document in one call; use 'kvstore apply'"
        raise
    for warning in response.warnings:
        log.warning("%s", warning)
    return response
