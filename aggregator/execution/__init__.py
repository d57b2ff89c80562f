"""Query execution: select a cut, send fragments to the leaves, gather and combine the results."""
