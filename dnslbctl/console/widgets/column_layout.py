"""The heading and size of a column in a list of rows."""

from dataclasses import KW_ONLY, dataclass


@dataclass(frozen=True, slots=True)
class ColumnLayout:
    """The title and sizing rules of one table column."""

    title: str
    width: int = 0
    """The fixed width in cells, or 0 for a flexible column."""
    _: KW_ONLY
    drop_rank: int = 0
    """When space is short, the column with the highest value is hidden first; 0 is never hidden."""
    aligns_right: bool = False
    """Whether the text is right-aligned."""
    weight: int = 1
    """A flexible column's relative share of the spare width."""
    min_width: int = 12
    """A flexible column's minimum width."""
    is_prose: bool = False
    """Whether the cells are sentences, which are wrapped or else abbreviated."""
