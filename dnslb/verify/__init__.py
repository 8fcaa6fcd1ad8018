"""Queries the authoritative name servers to verify that they serve the records that dnslb wrote."""
