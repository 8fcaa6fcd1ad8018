"""etcd's two APIs: v2, the only one that the Go programs know, and v3 by its JSON gateway.

Both read a key, write it, and wait until it has changed.
"""

from __future__ import annotations

from base64 import b64encode
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol
from urllib.parse import quote, urlencode

import trio

from dnslb.errors import SourceError
from dnslb.net.http.client import HttpAnswer
from dnslb.net.watchable import Watchable
from dnslb.sources.etcd.client import AnswerTooLarge, EtcdHttp, Login
from dnslb.sources.etcd.codec import (
    EtcdRefused,
    Held,
    Reading,
    WatchNews,
    v2_index,
    v2_reading,
    v2_speaks,
    v3_credentials,
    v3_news,
    v3_put_over,
    v3_range,
    v3_reading,
    v3_refusal,
    v3_token,
    v3_wants_login,
    v3_watch,
    v3_written,
)


class Api(Protocol):
    """At any server of etcd. All methods raise `SourceError`."""

    @property
    def name(self) -> str: ...

    async def read(self, url: str, key: str) -> Reading:
        """The value that a majority of etcd's members agrees on. One that is too large is returned
        as empty."""

    async def write(self, url: str, over: Held, value: bytes) -> int:
        """Writes if ``over`` is still there, and returns the index of the change. Raises
        `ChangedMeanwhile` if not."""

    async def watch(self, url: str, keys: Sequence[str]) -> None:
        """Has to run while `wait` is called for any of ``keys``. Ends only by an error."""

    async def wait(self, url: str, key: str, index: int) -> Held | None:
        """Returns when ``key`` has changed after ``index``: its new value, if it has changed just
        now. None: it may have changed before, and has to be read."""


class EtcdV2:
    """Sends the login with each request. Each wait is a long poll of its own."""

    name = "v2"

    def __init__(self, http: EtcdHttp, login: Login) -> None:
        self._http = http
        self._login = login

    async def speaks(self, url: str, key: str) -> bool:
        """Whether v2 exists there. Raises `SourceError` if that is unknown."""
        return v2_speaks(await self._get(url, key))

    async def read(self, url: str, key: str) -> Reading:
        try:
            return v2_reading(await self._get(url, key), key)
        except AnswerTooLarge as error:
            index = v2_index(error.headers)
            return Reading(Held(key, b"", index), index, error.headers.get("x-etcd-cluster-id", ""))

    async def write(self, url: str, over: Held, value: bytes) -> int:
        where = "prevExist=false" if over.value is None else f"prevIndex={over.index}"
        form = {"Content-Type": "application/x-www-form-urlencoded", **self._headers()}
        content, path = urlencode({"value": value}).encode(), f"{_path(over.key)}?{where}"
        answer = await self._http.call(url, "PUT", path, content=content, headers=form)
        return v2_reading(answer, over.key).held.index

    async def watch(self, url: str, keys: Sequence[str]) -> None:
        await trio.sleep_forever()

    async def wait(self, url: str, key: str, index: int) -> Held | None:
        path = f"{_path(key)}?wait=true&waitIndex={index + 1}"
        try:
            async with self._http.open(url, "GET", path, headers=self._headers()) as poll:
                begun_index = v2_index(poll.headers)
                answer = await poll.whole()
        except AnswerTooLarge:
            return None
        if not answer.body:
            raise SourceError(f"{url}: a long poll ended without an event")
        held = v2_reading(answer, key).held
        # What had changed before the poll began may have changed again.
        return held if held.index > begun_index else None

    async def _get(self, url: str, key: str) -> HttpAnswer:
        # A quorum read: a member that was cut off would show what was.
        path = f"{_path(key)}?quorum=true"
        return await self._http.call(url, "GET", path, headers=self._headers())

    def _headers(self) -> dict[str, str]:
        if self._login.user is None:
            return {}
        pair = f"{self._login.user}:{self._login.password()}".encode()
        return {"Authorization": f"Basic {b64encode(pair).decode('ascii')}"}


def _path(key: str) -> str:
    return f"/v2/keys/{quote(key, safe='')}"


AGAIN_S = 1.0
"""Before the next watch, if a message of the last one was too large to read."""
# Ends a watch at a member that has lost the others, which would show nothing for ever.
_WITH_LEADER = {"Grpc-Metadata-hasleader": "true"}


@dataclass(frozen=True, slots=True)
class _Told:
    """The last that a watch has told of a key. ``held`` None: it may have changed until ``index``,
    where the watch began."""

    index: int
    held: Held | None = None


class EtcdV3:
    """Logs in to get a token, and sends that. One stream has a watch for each key."""

    name = "v3"

    def __init__(self, http: EtcdHttp, login: Login) -> None:
        self._http = http
        self._login = login
        # "": etcd asked for no login, which may change at any time.
        self._token: str | None = None
        self._told: defaultdict[str, Watchable[_Told]] = defaultdict(lambda: Watchable(_Told(-1)))

    async def read(self, url: str, key: str) -> Reading:
        try:
            return await self._read(url, key)
        except AnswerTooLarge:
            bare = await self._read(url, key, keys_only=True)
        try:
            # What stands there since just now may be another value, and well.
            return await self._read(url, key)
        except AnswerTooLarge:
            return bare

    async def _read(self, url: str, key: str, *, keys_only: bool = False) -> Reading:
        content = v3_range(key, keys_only=keys_only)
        return v3_reading(await self._post(url, "/v3/kv/range", content), key)

    async def write(self, url: str, over: Held, value: bytes) -> int:
        return v3_written(await self._post(url, "/v3/kv/txn", v3_put_over(over, value)))

    async def watch(self, url: str, keys: Sequence[str]) -> None:
        try:
            while True:
                try:
                    await self._watch(url, keys)
                except AnswerTooLarge:
                    # Which keys have changed is not known. The next watch begins behind it, and has
                    # all of them read.
                    await trio.sleep(AGAIN_S)
        finally:
            self._told.clear()

    async def _watch(self, url: str, keys: Sequence[str]) -> None:
        headers = {**_WITH_LEADER, **await self._authorization(url)}
        created = 0
        async with self._http.open(
            url, "POST", "/v3/watch", content=v3_watch(keys), headers=headers
        ) as stream:
            if stream.status != 200:
                raise v3_refusal(await stream.whole())
            while (line := await stream.line()) is not None:
                news = self._news(line)
                created += news.created
                if news.created and created == len(keys):
                    # Each may have changed before.
                    for key in keys:
                        self._tell(key, _Told(news.header.revision))
                for held in news.held():
                    self._tell(held.key, _Told(held.index, held))
        raise SourceError(f"{url}: the watch ended")

    def _tell(self, key: str, told: _Told) -> None:
        if told.index > self._told[key].value.index:
            self._told[key].set(told)

    def _news(self, line: bytes) -> WatchNews:
        try:
            return v3_news(line)
        except EtcdRefused as error:
            if error.unauthorized:
                self._token = None
            raise

    async def wait(self, url: str, key: str, index: int) -> Held | None:
        told = self._told[key]
        if told.value.index > index:
            await trio.lowlevel.checkpoint()
            return None
        return (await told.wait_value(lambda told: told.index > index)).held

    async def _post(self, url: str, path: str, content: bytes) -> HttpAnswer:
        had_token = self._token is not None
        headers = await self._authorization(url)
        answer = await self._http.call(url, "POST", path, content=content, headers=headers)
        if self._login.user is not None and v3_wants_login(answer):
            self._token = None
            if had_token:
                return await self._post(url, path, content)
        return answer

    async def _authorization(self, url: str) -> dict[str, str]:
        if self._login.user is None:
            return {}
        if self._token is None:
            content = v3_credentials(self._login.user, self._login.password())
            answer = await self._http.call(url, "POST", "/v3/auth/authenticate", content=content)
            self._token = v3_token(answer)
        return {"Authorization": self._token} if self._token else {}
