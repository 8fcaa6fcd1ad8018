"""Advice on the drain of a cordoned Kubernetes node, which dnslb cannot clear."""

from dnslb.model.operator_commands import Cordon


def uncordon_advice(cordon: Cordon) -> str:
    """Return the explanation for an operator who tries to clear the drain."""
    return (
        f"{cordon.endpoint} is drained because its Kubernetes node is cordoned or being "
        f"removed; to end a cordon, run kubectl uncordon {cordon.node}"
    )
