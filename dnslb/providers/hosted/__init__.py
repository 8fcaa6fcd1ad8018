"""What the providers for hosted services with atomic batches share."""
