"""The webhook receiver. It adds accepted messages to the ground truth, and has its faults."""

import json
import re

from tests.generated.ground_truth import GroundTruth

ADDRESS = "127.0.0.1", 8099
URL = f"http://{ADDRESS[0]}:{ADDRESS[1]}/pages"


def handle_webhook_request(truth: GroundTruth, buffer: bytearray) -> bytes | None:
    """Consume one request, and return the response; None if the request is incomplete."""
    head, separator, body_bytes = bytes(buffer).partition(b"\r\n\r\n")
    length_match = re.search(rb"(?im)^content-length: (\d+)", head)
    if not separator or len(body_bytes) < int(length_match[1]):
        return None
    assert head.startswith(b"POST /pages "), head
    buffer.clear()
    if truth.receiver_fault in ("", "no-response"):
        truth.notifications.append((truth.now(), json.loads(body_bytes)))
    if truth.receiver_fault in ("hang", "no-response"):
        return b""
    status = 503 if truth.receiver_fault else 200
    return b"HTTP/1.1 %d -\r\nContent-Length: 0\r\n\r\n" % status
