"""The provider for Cloudflare."""
