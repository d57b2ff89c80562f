"""Authentication and authorization: identities, privileges, access tokens and JWTs."""
