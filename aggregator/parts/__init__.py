"""Reading the result of a SELECT in disjoint parts at one cut, for Spark and similar engines."""
