"""Opening listeners, and the error messages when that fails."""

import errno
import fcntl
import grp
import os
import socket
import stat
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from dnslb.net import listeners
from dnslb.net.listeners import (
    ListenError,
    bound_port,
    join_address,
    open_tcp_listeners,
    open_unix_listener,
    read_peer_identity,
    split_address,
)


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("localhost:3648", ("localhost", 3648)),
        ("[::1]:80", ("::1", 80)),
        (":8080", ("127.0.0.1", 8080)),
        ("8080", ("127.0.0.1", 8080)),
        ("0.0.0.0:0", ("0.0.0.0", 0)),
    ],
)
def test_address_split_and_join_round_trip(text: str, address: tuple[str, int]) -> None:
    assert split_address(text) == address
    assert split_address(join_address(*address)) == address


def test_non_ascii_host_name_is_idna_encoded() -> None:
    assert split_address("straße.example:80") == ("xn--strae-oqa.example", 80)


@pytest.mark.parametrize(
    "text", ["", "a", "a:", "a:b", "a:65536", "a:-1", "::1:80", "[::1]", "[::1:80", "a:٣"]
)
def test_address_without_valid_port_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="port"):
        split_address(text)


# ------------------------------------------------------------------------------------------ TCP


async def test_empty_host_listens_on_all_addresses() -> None:
    tcp_listeners = await open_tcp_listeners(0, "")
    assert "0.0.0.0" in {listener.socket.getsockname()[0] for listener in tcp_listeners}
    for listener in tcp_listeners:
        await listener.aclose()


async def test_loopback_is_the_default() -> None:
    (listener,) = await open_tcp_listeners(0)
    async with listener:
        assert listener.socket.getsockname()[0] == "127.0.0.1"
        assert listener.socket.getsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR)
        client_stream = await trio.open_tcp_stream("127.0.0.1", bound_port(listener))
        async with client_stream, await listener.accept() as server_stream:
            address = client_stream.socket.getsockname()
            assert read_peer_identity(server_stream).address == address
            assert str(read_peer_identity(server_stream)) == f"127.0.0.1:{address[1]}"
            assert read_peer_identity(server_stream).limit_key == "127.0.0.1"


async def test_port_in_use_error_names_the_address() -> None:
    (listener,) = await open_tcp_listeners(0)
    async with listener:
        port = bound_port(listener)
        with pytest.raises(
            ListenError, match=rf"127\.0\.0\.1:{port}: the port is already"
        ) as exc_info:
            await open_tcp_listeners(port)
        assert exc_info.value.in_use


@pytest.mark.parametrize(
    ("host", "message"),
    [
        ("203.0.113.77", r"203\.0\.113\.77:0: this machine does not have that address"),
        ("2001:db8::77", r"\[2001:db8::77\]:0: this machine does not"),
        ("no.such.host.invalid", "the host name is unknown"),
        ("x" * 300, "the host name is unknown"),
    ],
)
async def test_non_local_or_unresolvable_address_is_rejected(host: str, message: str) -> None:
    trio.socket.set_custom_hostname_resolver(_FakeResolver())
    with pytest.raises(ListenError, match=message) as exc_info:
        await open_tcp_listeners(0, host)
    assert not exc_info.value.in_use


class _FakeResolver(trio.abc.HostnameResolver):
    """Knows one name and what it stands for; without an address, no name at all."""

    def __init__(self, *addresses: str) -> None:
        self._addresses = addresses

    async def getaddrinfo(  # type: ignore[override]
        self, host: bytes | None, port: int, *args: object
    ) -> list[tuple[int, int, int, str, tuple[object, ...]]]:
        await trio.lowlevel.checkpoint()
        if not self._addresses:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [
            (socket.AF_INET6, socket.SOCK_STREAM, 6, "", (text, port, 0, 0))
            if ":" in text
            else (socket.AF_INET, socket.SOCK_STREAM, 6, "", (text, port))
            for text in self._addresses
        ]

    async def getnameinfo(self, sockaddr: object, flags: int) -> tuple[str, str]:
        raise AssertionError("not asked for")


async def test_host_with_two_addresses_listens_on_same_port() -> None:
    trio.socket.set_custom_hostname_resolver(_FakeResolver("127.0.0.1", "127.0.0.2"))
    listeners = await open_tcp_listeners(0, "both.example")
    assert len({bound_port(listener) for listener in listeners}) == 1
    assert len(listeners) == 2
    for listener in listeners:
        await listener.aclose()


async def test_an_address_that_this_machine_lacks_is_left_out() -> None:
    trio.socket.set_custom_hostname_resolver(_FakeResolver("2001:db8::77", "127.0.0.1"))
    (listener,) = await open_tcp_listeners(0, "both.example")
    assert listener.socket.getsockname()[0] == "127.0.0.1"
    await listener.aclose()


async def test_bind_failure_on_one_address_closes_the_other_listener() -> None:
    (blocking_listener,) = await open_tcp_listeners(0, "127.0.0.2")
    port = bound_port(blocking_listener)
    trio.socket.set_custom_hostname_resolver(_FakeResolver("127.0.0.1", "127.0.0.2"))
    with pytest.raises(ListenError, match=f"both.example:{port}"):
        await open_tcp_listeners(port, "both.example")
    (new_listener,) = await open_tcp_listeners(port, "127.0.0.1")
    await new_listener.aclose()
    await blocking_listener.aclose()


def test_unrecognized_listen_error_uses_system_message() -> None:
    error = listeners._tcp_listen_error("x:1", OSError(errno.ENOBUFS, "No buffer space available"))
    assert str(error) == "cannot listen on x:1: No buffer space available"
    assert "CAP_NET_BIND_SERVICE" in str(
        listeners._tcp_listen_error("x:1", OSError(errno.EACCES, ""))
    )


# ----------------------------------------------------------------------------------------- unix


def permission_bits(path: Path) -> int:
    return stat.S_IMODE(path.lstat().st_mode)


async def test_a_unix_socket_is_private(tmp_path: Path) -> None:
    path = tmp_path / "run" / "dnslb" / "a.sock"
    listener = await open_unix_listener(path)
    assert (permission_bits(path.parent), permission_bits(path)) == (0o700, 0o600)
    client_stream = await trio.open_unix_socket(str(path))
    async with client_stream, await listener.accept() as server_stream:
        credentials = read_peer_identity(server_stream).credentials
        assert credentials is not None
        assert (credentials.pid, credentials.uid) == (os.getpid(), os.getuid())
        assert (
            str(read_peer_identity(server_stream)) == f"process {os.getpid()} of user {os.getuid()}"
        )
        assert read_peer_identity(server_stream).limit_key == os.getuid()
    await listener.aclose()
    await listener.aclose()
    assert list(path.parent.iterdir()) == []


async def test_unix_socket_is_private_from_creation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    modes_before_chmod = []
    real_chmod = Path.chmod

    def chmod(path: Path, new_mode: int) -> None:
        if path.name == "a.sock":
            modes_before_chmod.append(permission_bits(path))
        real_chmod(path, new_mode)

    monkeypatch.setattr(Path, "chmod", chmod)
    listener = await open_unix_listener(tmp_path / "a.sock", group=os.getgid())
    assert modes_before_chmod == [0o600]
    await listener.aclose()


@pytest.mark.parametrize("uses_group_name", [True, False])
async def test_group_option_grants_access_to_socket_and_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, uses_group_name: bool
) -> None:
    gid = os.getgid()
    # The user's own group may have no name, as with `docker run --user`.
    groups = {"operators": grp.struct_group(("operators", "x", gid, []))}
    monkeypatch.setattr(grp, "getgrnam", groups.__getitem__)
    group: str | int = "operators" if uses_group_name else gid
    path = tmp_path / "dnslb" / "a.sock"
    listener = await open_unix_listener(path, group=group)
    assert (permission_bits(path.parent), permission_bits(path)) == (0o750, 0o660)
    assert (path.parent.stat().st_gid, path.lstat().st_gid) == (gid, gid)
    await listener.aclose()


async def test_group_configured_later_gets_access_to_existing_directory(tmp_path: Path) -> None:
    def mode_of(path: Path) -> int:
        return stat.S_IMODE(path.stat().st_mode)

    path = tmp_path / "new" / "a.sock"
    await (await open_unix_listener(path)).aclose()
    assert mode_of(path.parent) == 0o700
    listener = await open_unix_listener(path, group=os.getgid())
    assert (mode_of(path.parent), mode_of(path)) == (0o750, 0o660)
    await listener.aclose()
    home = tmp_path / "home"
    home.mkdir(0o700)
    (home / "letter").touch()
    await (await open_unix_listener(home / "a.sock", group=os.getgid())).aclose()
    assert mode_of(home) == 0o700, "it is not ours alone"


async def test_unknown_group_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(ListenError, match="unknown group 'no-such-group'"):
        await open_unix_listener(tmp_path / "a.sock", group="no-such-group")
    listener = await open_unix_listener(tmp_path / "a.sock", group=str(os.getgid()))
    await listener.aclose()


async def test_socket_in_use_is_not_replaced(tmp_path: Path) -> None:
    path = tmp_path / "a.sock"
    listener = await open_unix_listener(path)
    with pytest.raises(ListenError, match="another process is using it") as exc_info:
        await open_unix_listener(path)
    assert exc_info.value.in_use
    await (await trio.open_unix_socket(str(path))).aclose()
    await listener.aclose()


async def test_socket_with_full_backlog_is_not_replaced(tmp_path: Path) -> None:
    path = tmp_path / "a.sock"
    listener = await open_unix_listener(path, backlog=1)
    queued_clients = []
    while True:
        client = socket.socket(socket.AF_UNIX)
        client.setblocking(False)
        queued_clients.append(client)
        try:
            client.connect(str(path))
        except BlockingIOError:
            break
    with pytest.raises(ListenError, match="another process is using it"):
        await open_unix_listener(path)
    for client in queued_clients:
        client.close()
    await listener.aclose()


async def test_stale_socket_is_replaced(tmp_path: Path) -> None:
    path = tmp_path / "a.sock"
    with socket.socket(socket.AF_UNIX) as stale_socket:
        stale_socket.bind(str(path))
        stale_socket.listen()
    listener = await open_unix_listener(path)
    await (await trio.open_unix_socket(str(path))).aclose()
    await listener.aclose()
    assert not path.exists()


async def test_only_one_concurrent_listener_replaces_stale_socket(tmp_path: Path) -> None:
    path = tmp_path / "a.sock"
    with socket.socket(socket.AF_UNIX) as stale_socket:
        stale_socket.bind(str(path))
    opened_listeners, listen_errors = [], []

    async def try_listen() -> None:
        try:
            opened_listeners.append(await open_unix_listener(path))
        except ListenError as error:
            listen_errors.append(error)

    async with trio.open_nursery() as nursery:
        for _ in range(8):
            nursery.start_soon(try_listen)
    assert (len(opened_listeners), len(listen_errors)) == (1, 7)
    assert all(error.in_use for error in listen_errors)
    await opened_listeners[0].aclose()


async def test_waits_for_directory_lock_held_by_another_process(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    lock_fd = os.open(tmp_path, os.O_RDONLY)
    fcntl.flock(lock_fd, fcntl.LOCK_EX)
    try:
        with pytest.raises(ListenError, match="holds a lock"):
            await open_unix_listener(tmp_path / "a.sock")
        assert trio.current_time() == listeners.LOCK_WAIT_S
        async with trio.open_nursery() as nursery:

            @nursery.start_soon
            async def open_and_close() -> None:
                listener = await open_unix_listener(tmp_path / "a.sock")
                await listener.aclose()

            await wait_all_tasks_blocked()
            fcntl.flock(lock_fd, fcntl.LOCK_UN)
    finally:
        os.close(lock_fd)


async def test_regular_file_at_socket_path_is_not_replaced(tmp_path: Path) -> None:
    path = tmp_path / "a.sock"
    path.write_text("precious")
    with pytest.raises(ListenError, match="is not a socket"):
        await open_unix_listener(path)
    assert path.read_text() == "precious"


async def test_close_does_not_unlink_file_that_replaced_the_socket(tmp_path: Path) -> None:
    path = tmp_path / "a.sock"
    listener = await open_unix_listener(path)
    path.rename(tmp_path / "moved.sock")
    path.write_text("another's")
    await listener.aclose()
    assert path.read_text() == "another's"


async def test_closing_while_cancelled_unlinks(tmp_path: Path) -> None:
    listener = await open_unix_listener(tmp_path / "a.sock")
    with trio.CancelScope() as scope:
        scope.cancel()
        await listener.aclose()
    assert os.listdir(tmp_path) == []


async def test_overlong_socket_path_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(ListenError, match="longer than 107 bytes"):
        await open_unix_listener(tmp_path / ("x" * 108))


async def test_world_writable_directory_without_sticky_bit_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "open").mkdir()
    (tmp_path / "open").chmod(0o777)
    with pytest.raises(ListenError, match="is world-writable"):
        await open_unix_listener(tmp_path / "open" / "a.sock")
    (tmp_path / "open").chmod(0o1777)
    listener = await open_unix_listener(tmp_path / "open" / "a.sock")
    await listener.aclose()


async def test_directory_owned_by_another_user_is_rejected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    owner_uid = os.stat(tmp_path).st_uid
    if owner_uid == 0:
        os.chown(tmp_path, 12345, -1)
        owner_uid = 12345
    monkeypatch.setattr(os, "geteuid", lambda: owner_uid + 1)
    with pytest.raises(ListenError, match=f"belongs to user {owner_uid}"):
        await open_unix_listener(tmp_path / "a.sock")


async def test_socket_path_below_regular_file_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(ListenError, match="is not a directory"):
        await open_unix_listener(tmp_path / "file" / "a.sock")
    with pytest.raises(ListenError, match="cannot listen on"):
        await open_unix_listener(tmp_path / "file" / "below" / "a.sock")
