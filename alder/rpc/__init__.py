"""What both ends of a gRPC connection need: methods, TLS and parts of requests."""

from alder.moved_modules import keep_released_names

keep_released_names(__name__)
