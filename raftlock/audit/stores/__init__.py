"""Object stores: S3 and local directories."""
