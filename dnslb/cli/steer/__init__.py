"""``dnslb steer``: shows, writes and removes the records of steered names."""
