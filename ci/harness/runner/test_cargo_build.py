import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import cargo_build
import shell

OUTPUT = (
    "   Compiling libc v0.2.1\n"
    "    Building [                           ] 0/12: libc(build.rs)        \r"
    "    Building [======>                    ] 3/12: libc, millrace-rt(test)   \r"
    "                       \rerror: expected `;`\n"
)


class Progress(unittest.TestCase):
    def test_last_bar_is_reported(self):
        self.assertEqual(cargo_build.progress(OUTPUT), "3 of 12 units done, compiling libc, millrace-rt(test)")
        self.assertIsNone(cargo_build.progress("   Compiling libc v0.2.1\n"))

    def test_failed_build_shows_its_error_without_bars(self):
        script = f"import sys; sys.stdout.write({OUTPUT!r}); sys.exit(1)"
        with tempfile.TemporaryDirectory() as logs, mock.patch.object(cargo_build, "LOGS", Path(logs)):
            (Path(logs) / "cargo.py").write_text(script)
            with self.assertRaisesRegex(shell.CommandFailed, r"Compiling libc v0.2.1\nerror: expected"):
                cargo_build.run("build", [sys.executable, f"{logs}/cargo.py"], print)
