"""The part of Elasticsearch's API that shippers need to write documents. There is no search."""
