"""Users, roles and tokens in the catalog."""
