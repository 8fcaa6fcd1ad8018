"""Parsing of HTTP requests, and validation of responses."""

import pytest

from dnslb.net.http.messages import (
    HttpError,
    Response,
    Router,
    ServerRequest,
    reason_phrase,
    split_target,
)


@pytest.mark.parametrize(
    ("target", "path", "query"),
    [
        (b"/", "/", ""),
        (b"/v1/why?name=a&b", "/v1/why", "name=a&b"),
        (b"/a%2Fb?c?d", "/a%2Fb", "c?d"),
        (b"//evil/x", "//evil/x", ""),
        (b"*", "*", ""),
        (b"http://host:1/a?b", "/a", "b"),
        (b"HTTPS://host", "/", ""),
    ],
)
def test_target_is_split_into_path_and_query(target: bytes, path: str, query: str) -> None:
    assert split_target(target) == (path, query)


@pytest.mark.parametrize("target", [b"", b"a", b"host:443", b"/%ff", b"/\xff", b"http://[x/"])
def test_invalid_target_is_rejected(target: bytes) -> None:
    with pytest.raises(ValueError, match=r"path|ASCII|Invalid"):
        split_target(target)


def test_path_segments_are_decoded_individually() -> None:
    assert ServerRequest("GET", "/v1/why/a%2Fb/%C3%A4").segments == ("v1", "why", "a/b", "ä")


def test_too_many_or_undecodable_parameters_return_400() -> None:
    assert ServerRequest("GET", "/", "a=1&a=2&b").parameters == {"a": "2", "b": ""}
    for query in ("a=%ff", "&".join("a=1" for _ in range(65))):
        with pytest.raises(HttpError) as exc_info:
            _ = ServerRequest("GET", "/", query).parameters
        assert exc_info.value.status == 400


def test_request_repr_hides_secrets() -> None:
    request = ServerRequest("POST", "/", headers={"authorization": "secret"}, body=b"secret")
    assert "secret" not in repr(request)


@pytest.mark.parametrize(
    "headers",
    [
        (("x", "a\r\nset-cookie: b"),),
        (("x", "a\nb"),),
        (("x", " a"),),
        (("x", "\u20ac"),),
        (("x y", "a"),),
        (("", "a"),),
        (("Content-Length", "5"),),
        (("transfer-encoding", "chunked"),),
        (("connection", "close"),),
    ],
)
def test_invalid_or_reserved_response_header_is_rejected(
    headers: tuple[tuple[str, str], ...],
) -> None:
    with pytest.raises(ValueError, match=r"header|set by the server"):
        Response(headers=headers)


@pytest.mark.parametrize(
    "invalid_fields",
    [{"status": 100}, {"status": 600}, {"status": 204, "body": b"x"}, {"heartbeat": b":"}],
)
def test_invalid_response_status_or_heartbeat_is_rejected(
    invalid_fields: dict[str, object],
) -> None:
    with pytest.raises(ValueError, match=r"status|heartbeat"):
        Response(**invalid_fields)  # type: ignore[arg-type]


def test_header_injection_in_content_type_is_rejected() -> None:
    with pytest.raises(ValueError, match="content-type"):
        Response(content_type="a\r\nb: c")


def test_an_empty_header_is_fine() -> None:
    assert Response(headers=(("x", ""), ("y", "a b"))).status == 200


def test_unregistered_status_has_empty_reason_phrase() -> None:
    assert (reason_phrase(404), reason_phrase(599)) == ("Not Found", "")


def test_error_without_message_uses_reason_phrase() -> None:
    assert str(HttpError(404)) == "Not Found"


# --------------------------------------------------------------------------------------- routes


async def _respond_with_name(name: str, request: ServerRequest) -> Response:
    return Response.text(200, name)


@pytest.fixture
def routes() -> Router:
    async def handle_root(request: ServerRequest) -> Response:
        return await _respond_with_name("root", request)

    async def handle_post(request: ServerRequest) -> Response:
        return await _respond_with_name("post", request)

    async def handle_subpath(request: ServerRequest) -> Response:
        return await _respond_with_name("below", request)

    async def handle_nested_path(request: ServerRequest) -> Response:
        return await _respond_with_name("deeper", request)

    return Router(
        {
            ("GET", "/"): handle_root,
            ("GET", "/a"): handle_root,
            ("POST", "/a"): handle_post,
            ("GET", "/why/*"): handle_subpath,
            ("GET", "/why/not/*"): handle_nested_path,
        }
    )


@pytest.mark.parametrize(
    ("method", "path", "name"),
    [
        ("GET", "/", "root"),
        ("HEAD", "/", "root"),
        ("GET", "/a", "root"),
        ("POST", "/a", "post"),
        ("GET", "/why/x", "below"),
        ("GET", "/why/x/y", "below"),
        ("GET", "/why/not", "below"),
        ("GET", "/why/not/x", "deeper"),
    ],
)
async def test_request_is_routed_to_matching_handler(
    routes: Router, method: str, path: str, name: str
) -> None:
    assert (await routes(ServerRequest(method, path))).body == f"{name}\n".encode()


@pytest.mark.parametrize("path", ["/b", "/why", "/a/", "*", "//"])
async def test_unknown_path_returns_404(routes: Router, path: str) -> None:
    with pytest.raises(HttpError) as exc_info:
        await routes(ServerRequest("GET", path))
    assert exc_info.value.status == 404


async def test_unsupported_method_returns_405_with_allow_header(routes: Router) -> None:
    with pytest.raises(HttpError) as exc_info:
        await routes(ServerRequest("DELETE", "/a"))
    assert exc_info.value.status == 405
    assert exc_info.value.headers == (("allow", "GET, HEAD, POST"),)


def test_a_route_begins_with_a_slash() -> None:
    with pytest.raises(ValueError, match="slash"):
        Router({("GET", "a"): lambda request: _respond_with_name("a", request)})
