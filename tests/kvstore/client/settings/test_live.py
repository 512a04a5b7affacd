"""Live settings follow the cluster, keep their last good value and report each result."""

import asyncio
import dataclasses
import traceback

import pydantic
import pytest
from pydantic_settings import BaseSettings

import kvstore.types as t
from kvstore.client import Client, SettingsError, op
from kvstore.client.pydantic_settings import KvstoreSettingsSource
from kvstore.client.settings import brief_read
from kvstore.client.transport import json_codec
from kvstore.testing import MemoryServer
from tests.support.async_adapter import AsyncAdapter
from tests.support.waiting import until

SECRET = "hunter2-swordfish"


@dataclasses.dataclass
class Shop:
    rps: int
    name: str = ""


class Login(pydantic.BaseModel):
    pin: int = 0
    password: str = ""

    @pydantic.field_validator("password")
    @classmethod
    def is_short(cls, password):
        if len(password) > 8:
            raise ValueError(f"too long: {password.upper()}")
        return password


@pytest.fixture(scope="module")
def server():
    with MemoryServer() as server:
        set_policy = t.PolicySetRequest(policy=t.Policy(prefix=b"secret/", secret=True))
        server.connect().transport.call("/v3/policy/set", json_codec.encode(set_policy), safe=False)
        yield server


@pytest.fixture
def admin(server):
    store = server.connect()
    store.txn(
        then=[op.delete_prefix("prod/"), op.delete_prefix("secret/"), op.put("base/rps", "1")]
    )
    return store


@pytest.fixture(params=["threads", "asyncio"])
def db(request, server, admin):
    return server.aconnect() if request.param == "asyncio" else AsyncAdapter(server.connect)


@pytest.fixture(autouse=True)
def _long_start_timeout(monkeypatch):
    """Keep a loaded machine from looking like an outage."""
    monkeypatch.setattr(brief_read, "START_SECONDS", 60)


def reports(admin) -> list[t.InstanceReport]:
    body = admin.transport.call("/v3/rollout/status", b"{}", safe=True)
    return json_codec.decode(t.RolloutStatusResponse, body).instances


async def verdict(admin, revision) -> str:
    """Wait for the report on a revision, and return its error."""
    (report,) = await until(lambda: [each for each in reports(admin) if each.revision >= revision])
    return report.error


async def test_invalid_change_keeps_the_last_good_value(db, admin):
    seen: list[Shop] = []
    options = {"optional": ["prod"], "instance": "a", "on_change": seen.append}
    async with db.settings(Shop, "base", "prod", **options) as settings:
        assert settings.value == Shop(1)
        good = admin.txn(then=[op.put("prod/rps", "2"), op.put("prod/name", "n")]).revision
        assert await verdict(admin, good) == ""
        assert settings.value == Shop(2, "n")

        bad = admin.put("prod/rps", "many")
        assert "$.rps" in await verdict(admin, bad)
        assert settings.value == Shop(2, "n")
        assert good <= settings.revision < bad
        assert "$.rps" in str(settings.rejection)

        assert await verdict(admin, admin.put("prod/rps", "2")) == ""
        assert (settings.rejection, settings.error, seen) == (None, None, [Shop(2, "n")])
    assert reports(admin) == []
    assert "closed" in str(settings.error)


async def test_settings_keep_their_values_while_a_layer_is_missing(db, admin):
    with pytest.raises(SettingsError, match="no keys under prod/; check the spelling"):
        await db.settings(Shop, "base/", "prod/").__aenter__()
    admin.put("prod/name", "n")
    async with db.settings(Shop, "base/", "prod/", instance="a") as settings:
        Client.of(admin.transport).delete(b"prod/name")
        lost = admin.put("base/rps", "2")
        assert "no keys under prod/" in await verdict(admin, lost)
        assert settings.value.name == "n"
        assert await verdict(admin, admin.put("prod/", "")) == ""
        assert settings.value.name == ""


async def test_failing_callback_rejects_the_change(db, admin, caplog):
    def on_change(shop):
        raise ConnectionError(f"cannot log in with {shop.name}")

    options = {"optional": ["secret/"], "instance": "a", "on_change": on_change}
    async with db.settings(Shop, "base/", "secret/", **options) as settings:
        error = await verdict(admin, admin.put("secret/name", SECRET))
        assert error == "on_change failed: ConnectionError: cannot log in with ********"
        assert settings.value == Shop(1)
    assert "in on_change" in caplog.text
    assert SECRET not in caplog.text


async def test_change_is_applied_only_after_the_callback_returns(server, admin):
    entered, release = asyncio.Event(), asyncio.Event()

    async def on_change(shop):
        entered.set()
        await release.wait()

    db = server.aconnect()
    async with db.settings(Shop, "base/", instance="a", on_change=on_change) as settings:
        assert await verdict(admin, settings.revision) == ""
        revision = admin.put("base/rps", "2")
        await entered.wait()
        assert settings.value == Shop(1)
        assert reports(admin)[0].revision < revision
        release.set()
        assert await verdict(admin, revision) == ""
        assert settings.value == Shop(2)


async def test_history_shows_messages_and_masks_secrets(db):
    await db.put("secret/name", SECRET, message="größer: 100%")
    version = (await db.history("secret/name"))[-1]
    assert (version.message, version.masked, version.item.value) == ("größer: 100%", True, t.MASK)
    version = (await db.history("secret/name", reveal=True))[-1]
    assert (version.masked, version.item.text) == (False, SECRET)


def test_blocking_client_rejects_an_async_callback(admin):
    with pytest.raises(TypeError, match="aconnect"):
        admin.settings(Shop, "base/", on_change=asyncio.sleep)


@pytest.mark.parametrize("field", ["pin", "password"])
async def test_invalid_first_values_raise_without_quoting_secrets(db, admin, field):
    admin.put(f"secret/{field}", SECRET)
    with pytest.raises(SettingsError, match=f"/{field}: ") as caught:
        await db.settings(Login, "secret/", instance="a").__aenter__()
    assert caught.value.__context__ is None
    assert "swordfish" not in "".join(traceback.format_exception(caught.value)).lower()
    assert reports(admin) == []


async def test_unreachable_cluster_is_reported():
    with MemoryServer() as server:
        statuses: list[object] = []
        settings = server.connect().settings(
            Login, "a/", optional=["a/"], on_status=statuses.append
        )
    await until(lambda: statuses)
    assert (settings.value, settings.error is None) == (Login(), False)
    settings.close()


async def test_settings_start_from_the_cache_if_the_values_are_invalid(db, admin, tmp_path, caplog):
    options = {"instance": "a", "cache": tmp_path / "cache"}
    async with db.settings(Shop, "base/", **options) as settings:
        assert not settings.is_cached
    bad = admin.put("base/rps", "many")
    async with db.settings(Shop, "base/", **options) as settings:
        assert (settings.value, settings.is_cached) == (Shop(1), True)
        assert "starting from the cached values" in caplog.text
        assert settings.rejection.revision >= bad
        assert "$.rps" in await verdict(admin, bad)
        assert await verdict(admin, admin.put("base/rps", "3")) == ""
        assert (settings.value, settings.is_cached, settings.rejection) == (Shop(3), False, None)


async def test_start_fails_if_the_cached_values_are_invalid_too(db, admin, tmp_path):
    admin.put("prod/name", "n")
    async with db.settings(dict[str, str], "prod/", cache=tmp_path / "cache"):
        pass
    bad = admin.put("prod/rps", "many")
    with pytest.raises(SettingsError, match=r"\$.rps") as caught:
        await db.settings(Shop, "prod/", cache=tmp_path / "cache").__aenter__()
    assert caught.value.revision >= bad


@pytest.mark.parametrize("is_async", [False, True])
async def test_settings_start_from_the_cache_if_login_is_impossible(tmp_path, is_async):
    with MemoryServer() as server:
        server.connect().put("base/rps", "5")
        server.connect().settings(Shop, "base/", cache=tmp_path / "cache").close()
        login = {"user": "shop", "password": SECRET}
        db = server.aconnect(**login) if is_async else AsyncAdapter(lambda: server.connect(**login))
    async with db.settings(Shop, "base/", cache=tmp_path / "cache") as settings:
        assert (settings.value, settings.is_cached) == (Shop(5), True)
        assert settings.error is not None


def test_pydantic_settings_source(admin, monkeypatch):
    class Settings(BaseSettings):
        rps: int
        name: str
        pin: int = 0

        @classmethod
        def settings_customise_sources(cls, settings_cls, env_settings, **_):  # type: ignore[override]
            return env_settings, KvstoreSettingsSource(settings_cls, "base", "secret", db=admin)

    admin.put("secret/name", "007")
    monkeypatch.setenv("RPS", "9")
    assert Settings.model_validate({}).model_dump() == {"rps": 9, "name": "007", "pin": 0}
    admin.put("secret/pin", SECRET)
    with pytest.raises(pydantic.ValidationError, match="pin") as caught:
        Settings.model_validate({})
    assert SECRET not in str(caught.value)
