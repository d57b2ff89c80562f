"""Alerts: subscriptions whose transitions are stored in the catalog and sent to webhooks."""
