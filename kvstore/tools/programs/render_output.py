"""The output of ``kvstore render``: a template's text or a merged document, and its file."""

import os
import sys
from collections.abc import Sequence

from kvstore.client.settings.config_feed import ConfigView
from kvstore.client.settings.layers import Layers
from kvstore.tools.programs.destination import Destination
from kvstore.tools.programs.document import document_of
from kvstore.tools.programs.feed import Rejected, merged_keys
from kvstore.tools.programs.renderer import Instances
from kvstore.tools.programs.services import ServiceStatuses
from kvstore.tools.programs.template import Template, with_checksum


class RenderOutput:
    """Turns a view into the content of a file, and installs it.

    Args:
        source: A template, or the format of the merged document.
        destination: The file, or None for standard output.
        layers: The first layers of each view, which hold keys.
        services: The prefixes of the remaining layers, which hold instances.
        health: The statuses of those instances.
        allow_empty: Whether a template's output may be only whitespace.
    """

    def __init__(
        self,
        source: Template | str,
        destination: Destination | None,
        layers: Layers,
        services: Sequence[bytes],
        health: ServiceStatuses,
        *,
        allow_empty: bool,
    ) -> None:
        self._source = source
        self._destination = destination
        self._layers = layers
        self._prefixes = list(layers.prefixes)
        self._services = services
        self._health = health
        self._allow_empty = allow_empty

    def instances_of(self, view: ConfigView) -> Instances:
        """Return the instances of a view, by full key."""
        layers = zip(self._services, view.layers[len(self._prefixes) :], strict=True)
        return self._health.instances(
            {start + key: value for start, layer in layers for key, value in layer.items()}
        )

    def poll_instances(self) -> bool:
        """Return whether an instance's status or address has changed without a new view."""
        if self._health.poll():
            return True
        return isinstance(self._source, Template) and self._source.host_names.poll()

    def write(self, view: ConfigView, instances: Instances, *, is_rollback: bool) -> bool:
        """Install the output, and return whether the file changed.

        Raises:
            Rejected: There is no valid output, or the program rejects it.
        """
        content, checksum = with_checksum(self._output(view, instances))
        if self._destination is None:
            sys.stdout.buffer.write(content)
            return False
        return self._destination.update(
            content,
            is_private=bool(view.secrets),
            has_secret=self._uses_secret(view),
            checksum=checksum,
            is_rollback=is_rollback,
        )

    def _output(self, view: ConfigView, instances: Instances) -> bytes:
        source = self._source
        # A template decides for itself which keys it needs.
        if isinstance(source, str):
            self._layers.require(view, Rejected)
        # For a document too, this rejects values that violate a policy.
        keys = merged_keys(view, len(self._prefixes))
        if isinstance(source, str):
            return document_of(view, self._prefixes, source)
        output = source.render(keys, instances, self._health.statuses)
        if not (output.strip() or self._allow_empty):
            cause = "--prefix" if self._prefixes else "the services"
            raise Rejected(
                f"{source.path}: the output is empty; check {cause}, or pass --allow-empty"
            )
        return output

    def _uses_secret(self, view: ConfigView) -> bool:
        """Return whether the last output was made from a secret."""
        source = self._source
        return any(
            isinstance(source, str) or os.fsdecode(key.removeprefix(prefix)) in source.read_keys
            for prefix in self._prefixes
            for key in view.secrets
            if key.startswith(prefix)
        )
