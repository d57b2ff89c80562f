"""Generated statements that must give the same result in Alder and over typed tables in DuckDB."""
