"""What both ends of a gRPC connection need: methods, TLS and parts of requests."""
