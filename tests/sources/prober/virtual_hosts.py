"""A web server whose response depends on the Host header."""

from collections.abc import Mapping

import trio

from tests.sources.prober import endpoints

APEX = "example.org"
WWW = "www.example.org"


def server(responses_by_host: Mapping[str, int | str]) -> endpoints.Serve:
    """Respond to each host with a status, or with a redirect to another host on the same port."""

    async def serve(stream: trio.SocketStream) -> None:
        request = bytes(await stream.receive_some()).decode()
        host = request.split("Host: ")[1].split()[0].partition(":")[0]
        response = responses_by_host[host]
        if isinstance(response, str):
            port = stream.socket.getsockname()[1]
            response = f"301 Moved\r\nLocation: http://{response}:{port}/"
        await stream.send_all(f"HTTP/1.1 {response}\r\nContent-Length: 0\r\n\r\n".encode())

    return serve
