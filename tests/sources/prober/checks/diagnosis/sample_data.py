"""The SETTINGS frame with which an HTTP/2 server opens a connection."""

SETTINGS = bytes.fromhex("000006 04 00 00000000 0003 00000064")
