"""Access control for all services: authentication, authorization, audit and response filtering."""
