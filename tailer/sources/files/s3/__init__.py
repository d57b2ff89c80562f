"""Files in S3-compatible stores."""
