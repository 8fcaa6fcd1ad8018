"""What several tests of the check command share."""

from tests.decide.auto_check_servers import (
    REFUSED_MESSAGE,
)

A, B = "192.0.2.1", "192.0.2.2"


def only_https(response):
    return response, REFUSED_MESSAGE
