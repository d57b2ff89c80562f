"""Delta and Iceberg tables, which a connector copies into the log and then follows."""
