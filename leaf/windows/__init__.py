"""Time windows: which partials a query can reuse although its range of time has moved."""
