"""Prints what each of the Python client's watches and mirrors receives, after its name."""

import asyncio
import sys
import threading
import time
from collections.abc import Iterator

import kvstore
from kvstore.client import Change, Resynced, Store, WatchCanceledError
from kvstore.errors import KvError
from tests.e2e.following.values import ERROR, KEY

PREFIX = "config/shop/"


def show(name: str, value: object) -> None:
    # One write keeps the threads' lines apart.
    sys.stdout.write(f"{name} {value}\n")
    sys.stdout.flush()


def values_of(change: Change | Resynced) -> list[str]:
    if isinstance(change, Resynced):
        return [item.text for item in change.items]
    return [change.item.text] if change.item else []


def watch(db: Store, name: str) -> None:
    changes: Iterator[Change | Resynced]
    if name == "watch_key":
        changes = db.watch_key(KEY, after=1)
    else:
        changes = db.watch(PREFIX, after=1, resync=True)
    while True:
        try:
            show(name, values_of(next(changes)))
        except WatchCanceledError:
            show(name, ERROR)
            return
        except KvError:
            # No member has responded in time. Iterating again resumes the watch.
            show(name, ERROR)


def mirror(db: Store) -> None:
    with db.mirror(PREFIX) as items:
        while True:
            show("mirror", items[KEY].text)
            time.sleep(0.5)


async def async_watch(endpoints: str) -> None:
    async with kvstore.aconnect(endpoints) as db, db.watch(PREFIX, after=1, resync=True) as changes:
        while True:
            try:
                show("async_watch", values_of(await anext(changes)))
            except KvError:
                show("async_watch", ERROR)


def main(endpoints: str) -> None:
    # Separate clients, so that none fails over only because another has.
    for name in ("watch", "watch_key"):
        threading.Thread(target=watch, args=[kvstore.connect(endpoints), name]).start()
    threading.Thread(target=mirror, args=[kvstore.connect(endpoints)]).start()
    asyncio.run(async_watch(endpoints))


if __name__ == "__main__":
    main(sys.argv[1])
