"""Fuzzes one of Alder's parsers with atheris: ``run_fuzzer.py TARGET FOLDER [libFuzzer flags]``.

A target is a module ``fuzz_TARGET`` with example inputs (``SEEDS``) and a function ``check``. Any
exception from ``check`` is a finding. The run continues after it, and saves the first input for
each place that raises, so that one run finds several bugs. This runs a target for three minutes:

    FUZZ=$(mktemp -d)
    .venv/bin/python -m pip install --target $FUZZ/lib atheris
    PYTHONPATH=$FUZZ/lib .venv/bin/python tests/fuzz/run_fuzzer.py urls $FUZZ 2>&1 | grep -v '^#'

Each ``FINDING`` in the output names the file with its input. Fix it and add a small unit test;
don't commit the corpus.
"""

import importlib
import resource
import sys
import traceback
from pathlib import Path

import atheris

LIMITS = ["-max_total_time=180", "-timeout=30", "-rss_limit_mb=1500", "-max_len=6000"]
PACKAGES = [
    "aggregator",
    "alder",
    "alder_common",
    "alder_log",
    "alder_server",
    "leaf",
    "pygwire",
    "tailer",
    "upgrade",
]


def main(name: str, folder: str, *flags: str) -> None:
    # libFuzzer checks its memory limit only once a second.
    resource.setrlimit(resource.RLIMIT_DATA, (3 << 30, 3 << 30))
    sys.path += [str(Path(__file__).parents[1] / "models" / one) for one in ("tailer", "leaf")]
    with atheris.instrument_imports(include=PACKAGES):
        target = importlib.import_module(f"fuzz_{name}")
    corpus = Path(folder, name)
    corpus.mkdir(parents=True, exist_ok=True)
    for number, seed in enumerate(target.SEEDS):
        (corpus / f"seed-{number}").write_bytes(seed)

    def check(data: bytes) -> None:
        try:
            target.check(data)
        except Exception as error:  # noqa: BLE001
            frame = traceback.extract_tb(error.__traceback__)[-1]
            place = f"{type(error).__name__}-{Path(frame.filename).stem}-{frame.lineno}"
            if not (saved := Path(f"{corpus}-{place}")).exists():
                saved.write_bytes(data)
                print(f"FINDING {saved}\n{traceback.format_exc()}", file=sys.stderr)

    atheris.Setup([name, *LIMITS, f"-artifact_prefix={corpus}-", *flags, str(corpus)], check)
    atheris.Fuzz()


if __name__ == "__main__":
    main(*sys.argv[1:])
