"""Keeps the decisions and operators' commands that must survive a restart or leader change."""
