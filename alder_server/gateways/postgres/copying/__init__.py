"""COPY: its options, rows that go out, and rows that come in as documents."""
