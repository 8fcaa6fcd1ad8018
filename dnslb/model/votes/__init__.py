"""The agents' reports, and the health states and statistics derived from them."""
