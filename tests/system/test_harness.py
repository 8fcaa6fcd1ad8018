"""The endpoints of the system tests fail only when a test makes them."""

import socket
from contextlib import ExitStack

import pytest

from tests.patience import WAIT_TIMEOUT_S
from tests.system.harness import Endpoint

pytestmark = pytest.mark.slow


def test_client_that_is_cut_off_does_not_block_an_endpoint():
    endpoint = Endpoint()
    address = ("127.0.0.1", endpoint.port)
    with ExitStack() as stack:
        stack.callback(endpoint.down)
        stack.enter_context(socket.create_connection(address))
        client = stack.enter_context(socket.create_connection(address, WAIT_TIMEOUT_S))
        client.sendall(b"GET / HTTP/1.0\r\n\r\n")
        assert client.recv(4096).startswith(b"HTTP/1.1 200 ")
