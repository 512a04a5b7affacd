"""Service instances in the format of Prometheus' HTTP service discovery (``http_sd_configs``)."""

import re
from typing import Final

from kvstore.routes.services.instances import ServiceInstance, read_instance
from kvstore.types import KeyValue
from kvstore.types.service_instance import AGENT_STATE, MARK

_NOT_IN_LABEL_NAMES: Final = re.compile(r"[^A-Za-z0-9_]")


def target_group(item: KeyValue) -> tuple[list[str], dict[str, str]] | None:
    """Return an instance's targets and labels, or None if it is invalid."""
    instance = read_instance(item.key, item.value)
    if not isinstance(instance, ServiceInstance):
        return None
    return [instance.address], _labels(instance)


def _labels(instance: ServiceInstance) -> dict[str, str]:
    labels = {
        "service": instance.service,
        "instance": instance.name,
        "zone": instance.zone,
        "version": instance.version,
        "__scheme__": "https" if instance.tls_name else "",
        "__meta_kvstore_protocol": instance.protocol,
        "__meta_kvstore_draining": "true" if instance.draining else "false",
        # The outer commas let a regular expression match one tag, as with Consul.
        "__meta_kvstore_tags": f",{','.join(instance.tags)}," if instance.tags else "",
    }
    for key, value in sorted(instance.metadata.items()):
        if key in (MARK, AGENT_STATE) or key.lower() == "draining":
            # A label that changes with a drain or a check would start new series.
            continue
        # The prefix keeps metadata from setting labels such as ``job`` or ``__address__``.
        name = _NOT_IN_LABEL_NAMES.sub("_", key)
        if name == key or f"metadata_{name}" not in labels:
            labels[f"metadata_{name}"] = value
    return {name: value for name, value in labels.items() if value}
