"""A dual-stack nginx with HTTPS, which serves every name of the reference installation."""

import socket
import time
from contextlib import ExitStack
from pathlib import Path

from tests.doubles.nginx import running_nginx
from tests.patience import poll_attempts
from tests.system.faults.network import NetNamespace
from tests.system.ports import HOST, free_port
from tests.system.reference.application import PAGE_S, STARTUP_S, Application

SERVER_NUMBERS = (1, 2, 3)
SPARE_NUMBERS = (11, 12, 13)
"""For renumbered servers."""
_PERCENTILES = range(10, 101, 10)


def addresses_of_server(number: int) -> tuple[str, str]:
    """Return a server's IPv4 and IPv6 address."""
    return f"192.0.2.{number}", f"2001:db8::{number}"


class WebServer:
    """One server, which runs until `stop`. ``certificate`` is a file with the key and the chain.

    Without an application, nginx itself responds at once. Without HTTPS, port 443 is closed.
    """

    def __init__(
        self,
        parent: Path,
        name: str,
        number: int,
        netns: NetNamespace,
        certificate: Path,
        *,
        has_application: bool,
        has_https: bool = True,
    ) -> None:
        self.name = name
        self.addresses = addresses_of_server(number)
        self.ipv4, self.ipv6 = self.addresses
        self.directory = parent / f"web{number}"
        self.application = Application(netns) if has_application else None
        self._netns = netns
        self._certificate = certificate
        self._has_https = has_https
        self._nginx = ExitStack()
        self._hang = ExitStack()
        self._silent_port = free_port()
        self.directory.mkdir()
        self.start(startup_s=0)

    def start(self, startup_s: float = STARTUP_S) -> None:
        """Boot or reboot the server. Its application returns 502 for the first ``startup_s``."""
        self.stop()
        if self.application:
            self.application.start(startup_s)
        self.restart_nginx()

    def restart_nginx(self, *, has_ipv4: bool = True) -> None:
        """Restart nginx, while the application keeps running."""
        self._nginx.close()
        content = f'return 200 "$host on {self.name} at $msec\\n";'
        if self.application:
            content = f"location / {{ proxy_pass http://{HOST}:{self.application.port}; }}"
        hosts = [f"[{self.ipv6}]"]
        if has_ipv4:
            hosts.append(self.ipv4)
        percentiles = " ".join(f"10% {percentile};" for percentile in _PERCENTILES[:-1])
        redirect_block = f"""
            server {{
                {" ".join(f"listen {host}:80;" for host in hosts)}
                return 301 https://$host$request_uri;
            }}"""
        website_port = "443 ssl" if self._has_https else "80"
        http_block = f"""
            log_format times $msec;
            access_log request-times.log times;
            split_clients $request_id $percentile {{ {percentiles} * 100; }}
            {redirect_block if self._has_https else ""}
            server {{
                {" ".join(f"listen {host}:{website_port};" for host in hosts)}
                {" ".join(f"listen {host}:8080;" for host in hosts)}
                ssl_protocols TLSv1.2 TLSv1.3;  # nginx 1.22 does not enable TLS 1.3 by itself.
                ssl_certificate {self._certificate};
                ssl_certificate_key {self._certificate};
                if (-f {self.directory}/fails-$percentile) {{ return 502; }}
                if (-f {self.directory}/broken-$host) {{ return 502; }}
                if (-f {self.directory}/hangs) {{ rewrite ^ /hang last; }}
                location = /hang {{ proxy_pass http://{HOST}:{self._silent_port}; }}
                {content}
            }}"""
        self._nginx.enter_context(running_nginx(self.directory, http_block, self._netns))

    def stop(self) -> None:
        """Kill nginx and the application, as in a crash."""
        self._nginx.close()
        self.end_hang()
        if self.application:
            self.application.stop()

    def shut_down(self) -> None:
        """Stop as planned: new requests fail at once, but those in progress may finish."""
        self.fail_requests(100)
        for has_time_left in poll_attempts():
            if not self.application or self.application.requests_in_flight == 0:
                break
            assert has_time_left, f"the application of {self.name} is stuck"
        time.sleep(PAGE_S)  # nginx still has to pass on the last response.
        self.stop()
        self.fail_requests(0)

    def hang(self) -> None:
        """Let nginx forward all requests to a port that accepts them, but never responds."""
        with self._netns.inside():
            self._hang.enter_context(socket.create_server((HOST, self._silent_port)))
        flag = self.directory / "hangs"
        flag.touch()
        self._hang.callback(flag.unlink)

    def end_hang(self) -> None:
        """Respond again, as after a restart of the application. The waiting requests get 502."""
        self._hang.close()

    def request_times(self) -> list[float]:
        """Return the wall-clock time at which each request so far has ended."""
        *complete_lines, _ = (self.directory / "request-times.log").read_text().split("\n")
        return [float(line) for line in complete_lines]

    def break_website(self, name: str) -> None:
        """Respond to all requests for one website with 502."""
        (self.directory / f"broken-{name}").touch()

    def fix_website(self, name: str) -> None:
        (self.directory / f"broken-{name}").unlink()

    def fail_requests(self, percent: int) -> None:
        """Respond to this share of the requests with 502, and keep the connections open."""
        if percent not in (0, *_PERCENTILES):
            raise ValueError(f"{percent} is not a multiple of 10 from 0 to 100")
        for percentile in _PERCENTILES:
            flag = self.directory / f"fails-{percentile}"
            if percentile <= percent:
                flag.touch()
            else:
                flag.unlink(missing_ok=True)
