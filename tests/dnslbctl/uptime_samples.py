"""A history of three servers: one failed, one was stopped while drained, and one stayed up."""

from dnslb.control.history.availability import HealthRecord


def health_records(since_wall: float, until_wall: float) -> list[HealthRecord]:
    def at(share: float) -> float:
        return since_wall + share * (until_wall - since_wall)

    def record(address: str, transitions, drains=()) -> HealthRecord:
        return HealthRecord(
            "www.example.org", f"tcp://{address}:80", address, transitions, drains, ()
        )

    failure = [(at(0), "up"), (at(0.5), "down"), (at(0.6), "up")]
    return [
        record("192.0.2.1", failure),
        record("192.0.2.2", failure, [(at(0.4), at(0.7))]),
        record("192.0.2.3", [(at(0.2), "up")]),
    ]
