"""Receives logs and traces in the OpenTelemetry protocol (https://opentelemetry.io/docs/specs/otlp)."""
