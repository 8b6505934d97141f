"""Runs the README's programs that need nothing but the package. Also checks an installed wheel."""

import os
import secrets
import signal
import sys
from unittest import mock

from support import IsolatedCase, readme_blocks


class Tests(IsolatedCase):
    def test_programs_find_each_other(self) -> None:
        watch, serve, call = [block for block in readme_blocks() if "flask" not in block and "gunicorn" not in block]
        directory = self.directory()
        self.enterContext(mock.patch.dict(os.environ, SECRET=secrets.token_hex(32)))
        watchers = [self.run_program(sys.executable, "-u", "-c", watch, cwd=directory) for _ in range(2)]
        for watcher in watchers:
            watcher.expect("^UP [0-9a-f]{64}")
        server = self.run_program(sys.executable, "-u", "-c", serve, cwd=directory)
        watchers[0].expect("^UP .*'role': 'greeter'")
        code, output = self.run_program(sys.executable, "-u", "-c", call, cwd=directory).wait()
        self.assertEqual((code, "hello, world" in output), (0, True), output)
        server.process.send_signal(signal.SIGTERM)
        watchers[0].expect("^LEFT .*'role': 'greeter'")
        self.assertEqual(server.wait()[0], 0)
