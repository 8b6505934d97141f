"""Runs the examples for Flask and Dask, with the real packages."""

import json
import os
import sys
import urllib.error
import urllib.request

from id_discovery import EventKind
from support import CRATE, TIMEOUT, IsolatedCase, departure, readme_blocks

EXAMPLES = CRATE / "examples"


class Tests(IsolatedCase):
    def setUp(self) -> None:
        super().setUp()
        invitation = self.office().cli("invite", "--name", "app", "--reusable")
        self.watcher = self.invited(invitation=invitation)
        self.events = self.watcher.events()
        next(self.events)  # the subscription starts with the first read
        self.env = {**os.environ, "INVITATION": invitation, "PYTHONUNBUFFERED": "1"}

    def get(self, path: str) -> bytes:
        web = self.watcher.find(role="web")
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://{web.ip}:{web.tags['port']}{path}", timeout=TIMEOUT) as response:
            return bytes(response.read())

    def test_flask_registers_in_five_lines(self) -> None:
        [block] = [block for block in readme_blocks() if "Flask(" in block]
        self.assertLessEqual(len([line for line in block.splitlines() if line]), 5)
        directory = self.directory()
        (directory / "app.py").write_text(block + "app.get('/')(lambda: 'hello')\n")
        server = self.run_program(
            sys.executable, "-m", "gunicorn", "--preload", "--workers=2", "--bind=0.0.0.0:8000", "app:app",
            cwd=directory, env=self.env,
        )
        server.expect("Listening at")
        self.assertEqual(self.get("/"), b"hello")
        server.process.terminate()
        self.assertEqual(departure(self.events)[0], EventKind.LEFT)

    def test_preloaded_gunicorn_workers_have_their_own_nodes(self) -> None:
        server = self.run_program(
            sys.executable, "-m", "gunicorn", "--preload", "--workers=2", "--bind=0.0.0.0:8000", "flask_service:app",
            cwd=EXAMPLES, env=self.env,
        )
        server.expect("Listening at")
        web = self.watcher.find(role="web")
        try:
            found = json.loads(self.get("/find/web"))
        except urllib.error.HTTPError as error:
            server.kill()
            error.add_note("".join(server.output))
            raise
        self.assertEqual(found, {"id": web.id, "address": f"{web.ip}:8000"})
        server.process.terminate()
        while (event := next(self.events)).kind != EventKind.LEFT or event.peer.id != web.id:
            self.assertNotEqual(event.kind, EventKind.LOST)
        code, output = server.wait()
        self.assertEqual((code, "Traceback" in output), (0, False), output)

    def test_dask_worker_follows_a_restarted_scheduler(self) -> None:
        worker = self.run_program(sys.executable, EXAMPLES / "dask_cluster.py", "worker", env=self.env)
        for _ in range(2):
            scheduler = self.run_program(sys.executable, EXAMPLES / "dask_cluster.py", "scheduler", env=self.env)
            worker.expect(f"^working for .*:{scheduler.expect('^scheduling at port ([0-9]+)')}$")
            client = self.run_program(sys.executable, EXAMPLES / "dask_cluster.py", "client", env=self.env)
            client.expect("^sum: 4950")
            scheduler.kill()
