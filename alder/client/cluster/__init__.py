"""``connection.cluster``: replica placement, and the jobs that change it."""
