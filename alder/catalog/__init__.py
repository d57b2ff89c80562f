"""The data types of the catalog: collections, schemas, views and log positions. No I/O."""
