"""``connection.cluster``: where replicas are, and the jobs that change it."""
