"""Adjusts Apprise's HTTP requests, such as their proxies. Runs in the worker."""

from collections.abc import Callable
from typing import Any

from requests import PreparedRequest, Response
from requests.adapters import HTTPAdapter

from dnslb.net.http.proxy import proxy_for

NO_API_KEY = "no-api-key"
"""Stands in for the API key that Apprise demands for PagerDuty, whose Events API needs none."""
_DISCORD_WEBHOOKS = "https://discord.com/api/webhooks/"


def configure_requests(on_response: Callable[[Response], None]) -> None:
    """Wrap every HTTP request of this process, because the plugins accept no session."""
    send = HTTPAdapter.send

    def send_with_settings(
        adapter: HTTPAdapter, request: PreparedRequest, **options: Any
    ) -> Response:
        proxy = proxy_for(str(request.url))
        options["proxies"] = {"all": proxy} if proxy else {}
        if request.headers.get("Authorization") == f"Token token={NO_API_KEY}":
            del request.headers["Authorization"]
        # Without this, Discord reports success for a message that it did not save. Apprise puts
        # the parameter into the body, but Discord defines it for the query.
        if str(request.url).startswith(_DISCORD_WEBHOOKS):
            request.prepare_url(str(request.url), {"wait": "true"})
        response = send(adapter, request, **options)
        on_response(response)
        return response

    HTTPAdapter.send = send_with_settings  # type: ignore[method-assign, assignment]
