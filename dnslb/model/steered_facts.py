"""What is stored about a steered name, in `State.steered_names`."""

from dataclasses import dataclass, replace


@dataclass(frozen=True, slots=True)
class ReplacedRecord:
    """Records that ``dnslb steer`` has replaced, and that resolvers may still have cached."""

    ttl: int = 0
    addresses: tuple[str, ...] = ()
    """Empty if they are unknown, as for a CNAME. Every address of the pools then counts."""
    pools: tuple[str, ...] = ()
    """The pools of the name at that time. Their drains wait, even after the table is removed."""
    until_wall: float = 0.0
    """When the last cached answer expires."""


@dataclass(frozen=True, slots=True)
class SteeredFacts:
    """Marks a steered name that has been in service, so that it pages if its record disappears."""

    address_ttl: int = 0
    """See `dnslb.model.steering.SteeredView.address_ttl`."""
    replaced: tuple[ReplacedRecord, ...] = ()

    def with_replaced(self, record: ReplacedRecord) -> SteeredFacts:
        """Add ``record``. If it is known already, keep the later of the two expiry times."""
        others = []
        for known in self.replaced:
            if known == replace(record, until_wall=known.until_wall):
                record = replace(record, until_wall=max(record.until_wall, known.until_wall))
            else:
                others.append(known)
        return replace(self, replaced=(*others, record))
