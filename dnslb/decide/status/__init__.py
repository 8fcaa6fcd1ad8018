"""Presents the controller's decisions as sentences, alerts and views. It decides nothing."""
