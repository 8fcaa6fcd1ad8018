"""Recognizes HTTP/2 clients, such as gRPC clients, by the first bytes that they send."""

import socket

import trio

HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n"
"""The first line of the HTTP/2 connection preface (RFC 9113 3.4)."""


async def read_first_bytes(stream: trio.abc.Stream) -> bytes:
    """Read one byte, and continue only for as long as the data matches `HTTP2_PREFACE`.

    The result equals `HTTP2_PREFACE` for an HTTP/2 client, and is empty if the client sent nothing.
    """
    first_bytes = b""
    while first_bytes != HTTP2_PREFACE and HTTP2_PREFACE.startswith(first_bytes):
        byte = await stream.receive_some(1)
        if not byte:
            break
        first_bytes += byte
    return first_bytes


async def peek_is_preface(stream: trio.abc.Stream) -> bool:
    """Wait for data on a socket, and return whether it is `HTTP2_PREFACE`, without consuming it.

    A TLS port needs this, because the handshake must still see all bytes. Only the first data to
    arrive is examined; clients send the preface in one piece.
    """
    if not isinstance(stream, trio.SocketStream):
        return False
    return await stream.socket.recv(len(HTTP2_PREFACE), socket.MSG_PEEK) == HTTP2_PREFACE
