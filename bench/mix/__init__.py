"""The row `live-mix`: an application's queries beside a stream of upserts, on several systems."""
