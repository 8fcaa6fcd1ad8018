"""One module for each type of health check, and the table that lists them."""
