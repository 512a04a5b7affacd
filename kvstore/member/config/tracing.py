"""A node's tracing settings, from its flags and OpenTelemetry's environment variables."""

import logging
from collections.abc import Mapping

import msgspec

from kvstore.member.config.otlp_endpoint import ADDRESS_DEFAULT, MILLION, collector_url
from kvstore.member.config.server import ServerConfig, default_text
from kvstore.shared.tracing.sampling import sampler
lazy from kvstore.shared.tracing.settings import SAMPLER_DEFAULT, TracingSettings, read_environment

_log = logging.getLogger("kvstore.serve")


def tracing_settings(
    config: ServerConfig, environment: Mapping[str, str]
) -> TracingSettings | None:
    """Return the node's tracing settings, or None if tracing is off.

    A flag that differs from its default overrides the corresponding variable.

    Args:
        config: The node's configuration.
        environment: The environment variables.

    Raises:
        ConfigError: The collector's address is invalid.
    """
    if not config.enable_distributed_tracing:
        return None
    variables = {name: value for name, value in environment.items() if value.strip()}
    variables.setdefault("OTEL_TRACES_EXPORTER", "otlp")
    if config.distributed_tracing_address != ADDRESS_DEFAULT:
        url = collector_url(config.distributed_tracing_address)
        variables["OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"] = url
    service_name = default_text("distributed-tracing-service-name")
    if config.distributed_tracing_service_name != service_name:
        variables["OTEL_SERVICE_NAME"] = config.distributed_tracing_service_name
    settings = read_environment(variables, service_name)
    if not settings.endpoint:
        _log.warning(
            "--enable-distributed-tracing has no effect: %s",
            "; ".join(settings.warnings) or "OTEL_SDK_DISABLED or OTEL_TRACES_EXPORTER is set",
        )
        return None
    instance = settings.resource.get("service.instance.id", config.name)
    instance = config.distributed_tracing_instance_id or instance
    rate = config.distributed_tracing_sampling_rate
    uses_flag = rate or settings.sampler == SAMPLER_DEFAULT
    return msgspec.structs.replace(
        settings,
        sampler=sampler(rate / MILLION) if uses_flag else settings.sampler,
        resource=settings.resource | {"service.instance.id": instance},
        hint="Set --distributed-tracing-address to use another collector",
    )
