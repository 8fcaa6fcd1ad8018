"""DNS records, changes to them, and the providers' restrictions."""
