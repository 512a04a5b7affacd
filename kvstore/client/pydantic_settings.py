"""A settings source for pydantic-settings. Importing this module requires that package."""

from collections.abc import Sequence
from typing import Any

import msgspec
from pydantic.fields import FieldInfo
from pydantic_settings import BaseSettings, PydanticBaseSettingsSource

from kvstore.client.factory import connect
from kvstore.client.settings.config_feed import BaseConfigFeed, ConfigView
from kvstore.client.settings.definitions import resolve_service
from kvstore.client.settings.errors import SettingsError
from kvstore.client.settings.layers import Layers
from kvstore.client.settings.model import Model
from kvstore.client.store import Store
from kvstore.client.transport.json_codec import Data
from kvstore.client.transport.sync_bridge import run

__all__ = ["KvstoreSettingsSource"]


class KvstoreSettingsSource(PydanticBaseSettingsSource):
    """Reads layered prefixes at one revision each time the settings class is instantiated.

    Values are parsed as in ``Store.settings``. If one is secret, this source enables the class's
    ``hide_input_in_errors``, because pydantic's errors would quote it.

    Args:
        settings_cls: The settings class.
        prefixes: The layers. Later ones override earlier ones.
        optional: The prefixes that may have no keys.
        service: Read the layers in this service's definition, instead of ``prefixes``.
        host: Replaces ``{host}`` in those layers. Defaults to this machine's name.
        db: The client. Defaults to ``kvstore.connect()``.
    """

    def __init__(
        self,
        settings_cls: type[BaseSettings],
        *prefixes: Data,
        optional: Sequence[Data] = (),
        service: str = "",
        host: str | None = None,
        db: Store | None = None,
    ) -> None:
        super().__init__(settings_cls)
        if (service and prefixes) or (host is not None and not service):
            raise ValueError("pass either prefixes, or service and optionally host")
        self._layers = Layers(prefixes, () if service else optional)
        self._service, self._host, self._optional = service, host, optional
        self._db = db

    def get_field_value(self, field: FieldInfo, field_name: str) -> tuple[Any, str, bool]:
        """Return no value: all fields are read together, so that they share a revision."""
        del field
        return None, field_name, False

    def __call__(self) -> dict[str, Any]:
        """Return the stored values.

        Raises:
            SettingsError: A layer has no keys, a value cannot be parsed, or a policy is violated.
            KvError: The keys cannot be read.
        """
        if self._db is None:
            with connect() as db:
                view = run(self._read(db))
        else:
            view = run(self._read(self._db))
        if view.secrets and not self.config.get("hide_input_in_errors"):
            self.settings_cls.model_config["hide_input_in_errors"] = True
            self.settings_cls.model_rebuild(force=True)
        try:
            self._layers.require(view)
            document = Model(self.settings_cls).encode(view, self._layers.prefixes)
            return msgspec.json.decode(document, type=dict[str, Any])
        except ValueError as error:
            raise SettingsError(view.revision, view.redact(str(error))) from None

    async def _read(self, db: Store) -> ConfigView:
        if self._service:
            defined = await resolve_service(db.transport, self._service, self._host)
            self._layers = Layers.of(defined, self._optional)
        feed = BaseConfigFeed(db.transport, self._layers.prefixes)
        await feed.open()
        try:
            view = await feed.next()
        finally:
            await feed.close()
        assert view is not None, "an open feed has a first view"
        return view
