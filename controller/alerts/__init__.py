"""Alerts: their stored state, and their assignment to aggregators."""
