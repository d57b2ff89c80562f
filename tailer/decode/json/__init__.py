"""Decodes JSON documents into typed columns."""
