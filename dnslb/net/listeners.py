"""Opens TCP and Unix listening sockets, and identifies the peers that connect to them.

Listeners bind to loopback by default, so nothing is exposed unless it is configured.
"""

import contextlib
import errno
import fcntl
import grp
import os
import socket
import stat
import struct
from collections.abc import Awaitable, Callable, Hashable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from ipaddress import IPv6Address
from pathlib import Path

import trio

from dnslb.api.host_port import split_host_port
from dnslb.errors import LocalError
from dnslb.model.names import to_name
from dnslb.net.system.path_checks import exists
from dnslb.net.tls import CertificateNames

LOOPBACK_IP = "127.0.0.1"
SOCKET_PATH_BYTES_MAX = 107  # The longest Unix socket path: sun_path without its NUL (unix(7)).
LOCK_WAIT_S = 5.0


class ListenError(LocalError):
    """A listening socket could not be opened. The message names its address."""


def split_address(text: str, *, host: str = LOOPBACK_IP) -> tuple[str, int]:
    """Split ``host:port``, ``[v6]:port``, ``:port`` or ``port`` into host and port.

    ``host`` is the default if the text has none. Raises ValueError for invalid input.
    """
    name, port_text = split_host_port(text if ":" in text else f":{text}")
    if port_text is None or "[" in name or "]" in name:
        raise ValueError(f"{text!r}: write an IPv6 address with a port as [address]:port")
    if not (port_text.isascii() and port_text.isdecimal()) or int(port_text) > 65535:
        raise ValueError(
            f"invalid address {text!r}: expected host:port with a port from 0 to 65535"
        )
    if not name.isascii():
        # Encode the name ourselves: Python's IDNA codec would map ß to ss, which is another domain.
        name = to_name(name)
    return name or host, int(port_text)


def join_address(host: str, port: int) -> str:
    """Format ``host:port``, with an IPv6 address in brackets. The inverse of `split_address`."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


async def open_tcp_listeners(
    port: int, host: str = LOOPBACK_IP, *, backlog: int = 128
) -> list[trio.SocketListener]:
    """Listen on the same port at every address of ``host``, or on all interfaces if it is "".

    Port 0 selects a free port; see `bound_port`. Raises `ListenError`.
    """
    address_text = join_address(host, port)
    try:
        address_infos = await trio.socket.getaddrinfo(
            host or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )
    except (socket.gaierror, UnicodeError) as error:
        raise ListenError(f"cannot listen on {address_text}: the host name is unknown") from error
    # Skip addresses that this host lacks (::1 without IPv6), as long as one address works. A port
    # in use is always an error, because listening on only some addresses would be worse.
    listeners: list[trio.SocketListener] = []
    unavailable_error: OSError | None = None
    try:
        for family, address in dict.fromkeys((info[0], info[4]) for info in address_infos):
            common_port = bound_port(listeners[0]) if listeners else port
            bind_address = (address[0], common_port, *address[2:])
            try:
                listeners.append(_open_listener(family, bind_address, backlog))
            except OSError as error:
                if error.errno not in {errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT}:
                    raise
                unavailable_error = error
    except BaseException as error:
        for listener in listeners:
            listener.socket.close()
        if isinstance(error, OSError):
            raise _tcp_listen_error(address_text, error) from error
        raise
    if not listeners:
        raise _tcp_listen_error(address_text, unavailable_error) from unavailable_error
    return listeners


async def serve_until(
    stop_event: trio.Event,
    listeners: Sequence[trio.abc.Listener[trio.abc.Stream]],
    serve_stream: Callable[[trio.abc.Stream], Awaitable[None]],
    task_status: trio.TaskStatus[None],
) -> None:
    """Accept connections until ``stop_event`` is set, then wait for the open ones to end."""

    async def accept() -> None:
        await trio.serve_listeners(serve_stream, list(listeners), handler_nursery=handler_nursery)

    async with trio.open_nursery() as handler_nursery, trio.open_nursery() as accept_nursery:
        accept_nursery.start_soon(accept)
        task_status.started()
        await stop_event.wait()
        accept_nursery.cancel_scope.cancel()


def bound_port(listener: trio.SocketListener) -> int:
    """Return the port that a TCP listener is bound to."""
    port = listener.socket.getsockname()[1]
    assert isinstance(port, int)
    return port


def _open_listener(family: int, address: tuple[object, ...], backlog: int) -> trio.SocketListener:
    """Listen on one numeric address. No name lookup is needed, so this does not block."""
    sock = socket.socket(family, socket.SOCK_STREAM)
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        sock.bind(address)
        sock.listen(backlog)
    except BaseException:
        sock.close()
        raise
    return trio.SocketListener(trio.socket.from_stdlib_socket(sock))


def _tcp_listen_error(address: str, error: OSError | None) -> ListenError:
    code = error.errno if error else errno.EADDRNOTAVAIL
    reason = {
        errno.EADDRINUSE: "the port is already in use by another process",
        errno.EADDRNOTAVAIL: "this machine does not have that address",
        errno.EAFNOSUPPORT: "this machine does not support that address family",
        errno.EACCES: "not permitted (a port below 1024 needs CAP_NET_BIND_SERVICE)",
    }.get(code or 0, error.strerror if error else None)
    return ListenError(f"cannot listen on {address}: {reason}", in_use=code == errno.EADDRINUSE)


class UnixListener(trio.abc.Listener[trio.SocketStream]):
    """A listening Unix socket that removes its file when it is closed."""

    def __init__(self, sock: trio.socket.SocketType, path: Path, file_id: tuple[int, int]) -> None:
        self.path = path
        self._listener = trio.SocketListener(sock)
        self._file_id = file_id
        self._is_closed = False

    async def accept(self) -> trio.SocketStream:
        return await self._listener.accept()

    async def aclose(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            # Unlink before closing, while no other process can claim the path. Leave the file alone
            # if it has been replaced by hand.
            with contextlib.suppress(OSError):
                if _device_and_inode(self.path) == self._file_id:
                    self.path.unlink()
        await self._listener.aclose()


async def open_unix_listener(
    path: Path | str, *, group: str | int | None = None, backlog: int = 64
) -> UnixListener:
    """Listen on a Unix socket with mode 0600, or 0660 if a ``group`` name or id is given.

    A missing directory is created with mode 0700, or 0750 with a group. A stale socket is replaced,
    but never one that is in use. Raises `ListenError`.
    """
    path = Path(path)
    if len(os.fsencode(path)) > SOCKET_PATH_BYTES_MAX:
        raise ListenError(
            f"cannot listen on {path}: the path is longer than {SOCKET_PATH_BYTES_MAX} bytes"
        )
    try:
        gid = resolve_group_id(group)
        _make_directory(path.parent, gid)
        # Hold a lock from checking the old socket until the new one listens, so that if two daemons
        # start together, the second detects the first. Locking the directory itself leaves no lock
        # file behind.
        directory_fd = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            await _lock_directory(directory_fd, path)
            _remove_stale_socket(path)
            return _bind_unix(path, gid, backlog)
        finally:
            os.close(directory_fd)
    except OSError as error:
        reason = error.strerror or str(error)
        raise ListenError(f"cannot listen on {path}: {reason}") from error


def resolve_group_id(group: str | int | None) -> int | None:
    """Resolve a group name or number to a gid. Raises `ListenError` for an unknown group."""
    if group is None or isinstance(group, int):
        return group
    try:
        return grp.getgrnam(group).gr_gid
    except KeyError:
        if group.isdecimal():
            return int(group)
        raise ListenError(f"unknown group {group!r} for the control socket") from None


def _make_directory(directory: Path, gid: int | None) -> None:
    """Create the socket's directory if needed, and reject one where others could replace the
    socket.
    """
    if not exists(directory):
        directory.parent.mkdir(parents=True, exist_ok=True)
        with contextlib.suppress(FileExistsError):
            directory.mkdir(mode=0o700)
            if gid is not None:
                os.chown(directory, -1, gid)
                directory.chmod(0o750)
    directory_stat = directory.stat()
    if not stat.S_ISDIR(directory_stat.st_mode):
        raise ListenError(f"{directory} is not a directory")
    if directory_stat.st_uid not in {os.geteuid(), 0}:
        raise ListenError(
            f"{directory} belongs to user {directory_stat.st_uid}, so it is unsafe for the control "
            "socket; it must belong to the user that runs dnslb, or to root"
        )
    if directory_stat.st_mode & stat.S_IWOTH and not directory_stat.st_mode & stat.S_ISVTX:
        raise ListenError(
            f"{directory} is world-writable, so it is unsafe for the control socket; run chmod o-w "
            "on it"
        )
    if gid is not None and directory_stat.st_uid == os.geteuid():
        _grant_group_access(directory, directory_stat, gid)


def _grant_group_access(directory: Path, dir_stat: os.stat_result, gid: int) -> None:
    """Give the group access to an existing socket directory that it cannot enter.

    A directory that contains anything but sockets, such as a home directory, is left unchanged.
    """
    exec_bit = stat.S_IXGRP if dir_stat.st_gid == gid else stat.S_IXOTH
    if not dir_stat.st_mode & exec_bit and all(entry.is_socket() for entry in directory.iterdir()):
        os.chown(directory, -1, gid)
        directory.chmod(stat.S_IMODE(dir_stat.st_mode) | 0o050)


async def _lock_directory(directory_fd: int, path: Path) -> None:
    with trio.move_on_after(LOCK_WAIT_S):
        while True:
            try:
                return fcntl.flock(directory_fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                await trio.sleep(0.05)
    raise ListenError(
        f"cannot listen on {path}: another process holds a lock on its directory", in_use=True
    )


def _remove_stale_socket(path: Path) -> None:
    """Remove a stale socket file. Raises `ListenError` if the path is in use or is not a socket."""
    try:
        mode = path.lstat().st_mode
    except FileNotFoundError:
        return
    if not stat.S_ISSOCK(mode):
        raise ListenError(f"cannot listen on {path}: the file exists and is not a socket")
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe_socket:
        probe_socket.setblocking(False)
        try:
            probe_socket.connect(os.fspath(path))
        except FileNotFoundError:
            return
        except ConnectionRefusedError:
            path.unlink(missing_ok=True)
            return
        except BlockingIOError:
            pass  # A full backlog means that a process is listening.
    raise ListenError(f"cannot listen on {path}: another process is using it", in_use=True)


def _bind_unix(path: Path, gid: int | None, backlog: int) -> UnixListener:
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        # Linux creates the file with the socket's mode, so it is never more permissive than this.
        # Changing the umask instead would affect other threads.
        os.fchmod(sock.fileno(), 0o600)
        sock.bind(os.fspath(path))
        file_id = _device_and_inode(path)
        try:
            if gid is not None:
                os.chown(path, -1, gid)
            path.chmod(0o600 if gid is None else 0o660)
            sock.listen(backlog)
        except BaseException:
            path.unlink(missing_ok=True)
            raise
    except BaseException:
        sock.close()
        raise
    return UnixListener(trio.socket.from_stdlib_socket(sock), path, file_id)


def _device_and_inode(path: Path) -> tuple[int, int]:
    file_stat = path.lstat()
    return file_stat.st_dev, file_stat.st_ino


class ConnectionLimiter:
    """Limits unauthenticated connections to ``total_max``, and to ``per_peer_max`` per peer.

    A new connection always gets a slot. If none is free, the oldest connection of the peer with the
    most slots is closed. A flood therefore hurts its own sender, while a prompt new client is still
    served.
    """

    def __init__(self, total_max: int, per_peer_max: int) -> None:
        self._total_max = total_max
        self._per_peer_max = per_peer_max
        # Occupied slots by `PeerIdentity.limit_key`, in order of arrival.
        self._scopes_by_peer: dict[Hashable, dict[trio.CancelScope, None]] = {}

    def __len__(self) -> int:
        return sum(map(len, self._scopes_by_peer.values()))

    @contextmanager
    def occupy_slot(self, peer_key: Hashable) -> Iterator[trio.CancelScope]:
        """Occupy a slot. The yielded scope is cancelled if another connection needs the slot."""
        self._evict_if_full(peer_key)
        scope = trio.CancelScope()
        self._scopes_by_peer.setdefault(peer_key, {})[scope] = None
        try:
            with scope:
                yield scope
        finally:
            del self._scopes_by_peer[peer_key][scope]
            if not self._scopes_by_peer[peer_key]:
                del self._scopes_by_peer[peer_key]

    def cancel_all(self) -> None:
        """Cancel every connection that occupies a slot."""
        for scopes in self._scopes_by_peer.values():
            for scope in scopes:
                scope.cancel()

    def _evict_if_full(self, peer_key: Hashable) -> None:
        peer_slots = self._scopes_by_peer.get(peer_key, {})
        if len(peer_slots) >= self._per_peer_max:
            _evict_oldest(peer_slots)
        elif len(self) >= self._total_max:
            slot_counts = {key: len(scopes) for key, scopes in self._scopes_by_peer.items()}
            slot_counts[peer_key] = len(peer_slots) + 1
            busiest_peer_key = max(self._scopes_by_peer, key=slot_counts.__getitem__)
            _evict_oldest(self._scopes_by_peer[busiest_peer_key])


def _evict_oldest(scopes: dict[trio.CancelScope, None]) -> None:
    for scope in scopes:
        if not scope.cancel_called:
            scope.cancel()
            return


_UCRED_STRUCT = struct.Struct("3i")


@dataclass(frozen=True, slots=True)
class UnixCredentials:
    """The ids of a Unix socket's peer process at the time it connected (SO_PEERCRED in unix(7))."""

    pid: int
    uid: int
    gid: int


@dataclass(frozen=True, slots=True)
class PeerIdentity:
    """The identity of a connection's peer, from the kernel or a certificate, never a request."""

    address: tuple[str, int] | None = None
    """The host and port, for a TCP connection."""
    credentials: UnixCredentials | None = None
    """The process credentials, for a Unix socket."""
    certificate_names: CertificateNames | None = None
    """The names in the client certificate, after a mutual TLS handshake."""

    @property
    def limit_key(self) -> Hashable:
        """The key for per-peer limits: the local user id or the IP address.

        IPv6 addresses are grouped by /64, the smallest prefix that a host is assigned (RFC 7421).
        """
        if self.credentials is not None:
            return self.credentials.uid
        return _limit_key_for_ip(self.address[0]) if self.address else ""

    @property
    def identity_key(self) -> Hashable:
        """The peer's certificate names, regardless of its address, or `limit_key` if it has no
        certificate.
        """
        return self.certificate_names or self.limit_key

    def __str__(self) -> str:
        address_text = join_address(*self.address) if self.address else "an unnamed peer"
        if self.credentials is not None:
            address_text = f"process {self.credentials.pid} of user {self.credentials.uid}"
        name = self.certificate_names.common_name if self.certificate_names else None
        return f"{name!r} at {address_text}" if name else address_text


def _limit_key_for_ip(host: str) -> str:
    if ":" not in host:
        return host
    address = IPv6Address(host.partition("%")[0])
    if address.ipv4_mapped is not None:
        return str(address.ipv4_mapped)
    return f"{IPv6Address(int(address) >> 64 << 64)}/64"


def read_peer_identity(stream: trio.abc.Stream) -> PeerIdentity:
    """Return the identity of a stream's peer, which is empty if the stream is not a socket.

    The certificate is available only after the handshake. Raises OSError if the peer has
    disconnected.
    """
    certificate = None
    if isinstance(stream, trio.SSLStream):
        if stream.server_side and _is_handshake_done(stream):
            certificate = CertificateNames.from_peercert(stream.getpeercert())
        stream = stream.transport_stream
    if not isinstance(stream, trio.SocketStream):
        return PeerIdentity(certificate_names=certificate)
    sock = stream.socket
    if sock.family == socket.AF_UNIX:
        raw_credentials = sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED_STRUCT.size)
        credentials = UnixCredentials(*_UCRED_STRUCT.unpack(raw_credentials))
        return PeerIdentity(credentials=credentials, certificate_names=certificate)
    host, port = sock.getpeername()[:2]
    return PeerIdentity(address=(host, port), certificate_names=certificate)


def _is_handshake_done(stream: trio.SSLStream[trio.abc.Stream]) -> bool:
    try:
        return stream.version() is not None
    except trio.NeedHandshakeError:
        return False
