"""PostgreSQL's dialect, as rules that the binder applies to operators, casts and functions.

Most differences depend on types: ``a / b`` truncates only integers. So they can't be translated
before names are bound. ``syntax.py`` marks the expressions that have rules, and ``rules.py``
applies the first rule that fits their operands. The result is plain DuckDB SQL, so the planner and
the leaves know nothing of dialects.
"""
