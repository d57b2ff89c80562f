"""Lists of SQL functions, and parsers for full-text queries and WKT polygons."""
