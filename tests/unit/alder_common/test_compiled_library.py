"""Compiled loops load on first use, need no numba, and come only from trusted files."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from alder.errors import AlderError
from alder_common.compiled import compiler, library
from alder_common.compiled.library import Library
from leaf.compiled import source as leaf_source
from tailer.decode.json import source as json_source

each_source = pytest.mark.parametrize("source", [leaf_source, json_source], ids=["leaf", "JSON"])


@pytest.fixture(autouse=True)
def _own_libraries(monkeypatch):
    """Otherwise later tests would load the libraries that these tests create."""
    monkeypatch.setattr(Library, "_all", [])


@pytest.fixture
def empty_cache(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "home"))
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "tmp"))
    monkeypatch.setattr(library, "INSTALLED", tmp_path / "installed")


def object_file(source):
    loops = Library(source)
    loops.load()
    return loops.cache_path().read_bytes()


@each_source
def test_the_shipped_bitcode_is_that_of_the_source(source, monkeypatch):
    assert compiler.shipped_module(source), "run `make loops`"
    monkeypatch.setattr(library, "source_digest", lambda _: b"another source")
    assert compiler.shipped_module(source) is None


@each_source
def test_the_first_use_loads_all_loops_once(source):
    loops = Library(source)
    with ThreadPoolExecutor(4) as threads:
        first, *others = threads.map(lambda _: loops.functions, range(4))
    assert all(functions is first for functions in others)
    assert len({*map(id, first.values())}) == sum(map(len, source.POINTER_TYPES.values()))


def test_a_new_machine_needs_no_numba():
    code = (
        "import sys; from alder_common.compiled import compiler; "
        "from tailer.decode.json import source; "
        "assert compiler.object_code(source, ('', '')) and 'numba' not in sys.modules"
    )
    subprocess.run([sys.executable, "-c", code], check=True, timeout=60)


@pytest.mark.slow
def test_a_server_loads_all_loops_without_numba():
    code = (
        "import sys, leaf.service; from alder_common.compiled.library import Library; "
        "assert 'llvmlite.binding' not in sys.modules; Library.load_all(); "
        "assert 'llvmlite.binding' in sys.modules and 'numba' not in sys.modules"
    )
    subprocess.run([sys.executable, "-c", code], check=True, timeout=120)


def test_installed_loops_need_no_cache_and_no_compiler(tmp_path, monkeypatch):
    loops = Library(json_source)
    (tmp_path / loops.file_name(library.ANY_PROCESSOR)).write_bytes(object_file(json_source))
    monkeypatch.setattr(library, "INSTALLED", tmp_path)
    monkeypatch.setattr(library, "_is_private", lambda _: False)
    monkeypatch.delattr(subprocess, "run")
    assert all((loop,) in loops.functions for loop in json_source.POINTER_TYPES)


def test_a_damaged_file_is_not_loaded(tmp_path):
    data, path = object_file(leaf_source), tmp_path / "loops.o"
    path.write_bytes(data)
    assert library.read(path)
    path.write_bytes(data[:-1])
    assert library.read(path) is None


def test_no_code_is_loaded_from_where_others_can_write(empty_cache):
    for place in ("home", "tmp"):
        folder = Library(json_source).cache_path().parent
        assert folder.parent.name == place
        folder.chmod(0o777)
    with pytest.raises(AlderError, match="set XDG_CACHE_HOME"):
        Library(json_source).load()


def test_a_failure_of_the_compiler_is_reported_with_its_cause(empty_cache, monkeypatch):
    monkeypatch.setattr(json_source, "__name__", "missing_source")
    with pytest.raises(AlderError, match="No module named 'missing_source'"):
        Library(json_source).load()
