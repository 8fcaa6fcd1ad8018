"""Hands leadership to a member that can reach the DNS provider when the leader cannot."""
