"""A web service whose settings change while it runs. Requires FastAPI.

kvstore put config/shop/greeting Hello
uvicorn examples.settings_service:app
kvstore put config/shop/greeting "Good morning"
curl http://127.0.0.1:8000/
"""

import os
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI
from pydantic import BaseModel, Field

from kvstore import aconnect
from kvstore.client import AsyncLiveSettings


class Shop(BaseModel):
    greeting: str = Field(min_length=1)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    name = f"{socket.gethostname()}-{os.getpid()}"
    # The cache file lets the service start while the cluster is down or holds invalid values.
    async with (
        aconnect() as db,
        db.settings(Shop, "config/shop/", instance=name, cache="shop.cache") as settings,
    ):
        app.state.settings = settings
        yield


app = FastAPI(lifespan=lifespan)


@app.get("/")
async def greet() -> dict[str, str]:
    settings: AsyncLiveSettings[Shop] = app.state.settings
    return {"greeting": settings.value.greeting}


@app.get("/health")
async def health() -> dict[str, str | int]:
    # Stale settings do not fail the check, or an outage of the cluster would stop every instance.
    settings: AsyncLiveSettings[Shop] = app.state.settings
    problem = settings.error or settings.rejection or ""
    return {"revision": settings.revision, "cached": settings.is_cached, "problem": str(problem)}
