"""The COPY statement: its options, exporting rows, and importing rows as documents."""
