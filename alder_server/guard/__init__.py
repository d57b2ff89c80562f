"""The guard in front of all services: authentication, authorization, audit, response filtering."""
