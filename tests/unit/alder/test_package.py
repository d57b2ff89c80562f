"""What `import alder` gives, and what it costs."""

import subprocess
import sys

import alder
import alder.client as dbapi


def test_the_package_is_a_module_of_db_api() -> None:
    assert (alder.apilevel, alder.threadsafety, alder.paramstyle) == ("2.0", 2, "qmark")
    names = """Warning Error InterfaceError DatabaseError DataError OperationalError IntegrityError
        InternalError ProgrammingError NotSupportedError Date Time Timestamp DateFromTicks
        TimeFromTicks TimestampFromTicks Binary STRING BINARY NUMBER DATETIME ROWID connect"""
    for name in names.split():
        assert getattr(alder, name) is getattr(dbapi, name)
        assert name in alder.__all__


def test_libraries_are_loaded_when_they_are_needed() -> None:
    code = """
import sys, alder, alder.cli.main
assert not {'grpc', 'pyarrow', 'numpy', 'rich', 'alder.client'} & sys.modules.keys()
assert 'connect' in dir(alder) and not hasattr(alder, 'conect')
assert alder.CollectionSettings is alder.catalog.model.CollectionSettings
from alder import *
assert issubclass(Error, alder.errors.AlderError) and connect is alder.client.connect
assert not {'duckdb', 'pandas', 'polars'} & sys.modules.keys()
"""
    subprocess.run([sys.executable, "-c", code], check=True)
