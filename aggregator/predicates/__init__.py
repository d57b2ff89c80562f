"""What indexes can tell about a WHERE: one predicate, built by one rule for each kind of test."""
