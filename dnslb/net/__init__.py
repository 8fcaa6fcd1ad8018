"""Low-level I/O shared by the other packages: sockets, DNS, HTTP, TLS, clocks and files."""
