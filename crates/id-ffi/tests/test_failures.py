"""Tests of peers that crash or misbehave, and of likely mistakes."""

import contextlib
import os
from unittest import mock

from id_discovery import ConnectionClosed, DiscoveryError, EventKind, PeerLost, sync
from support import ECHO, Case, departure, free_port, readme_blocks


class Tests(Case):
    def test_dials_and_reads_end_when_the_peer_is_lost(self) -> None:
        for members_only in (True, False):
            ash = self.start(members_only=members_only)
            worker = self.script(f"node = start(name='worker', protocols={ECHO!r}); input()", ash.ticket)
            peer = ash.find(name="worker")
            connection = ash.connect(peer, ECHO)
            connection.close_when_lost()
            _, recv = connection.open_bi()
            worker.kill()
            for _ in ("listed", "gone"):
                self.assertRaises(PeerLost, ash.connect, peer, ECHO)
            self.assertRaises(ConnectionClosed, recv.read)

    def test_peer_is_lost_although_another_node_has_its_address(self) -> None:
        # A successor that serves the protocol shows its key. Another refuses the protocol first.
        for members_only, protocols in ((True, [ECHO]), (False, [])):
            ash, bind = self.start(members_only=members_only), f"127.0.0.1:{free_port()}"
            worker = self.script(f"node = start(name='worker', protocols={ECHO!r}, bind={bind!r}); input()", ash.ticket)
            peer = ash.find(name="worker")
            worker.kill()
            self.start(bind=bind, protocols=protocols)
            for _ in ("listed", "gone"):
                self.assertRaises(PeerLost, ash.connect, peer, ECHO)

    def test_readme_server_outlives_interrupted_clients(self) -> None:
        ash = self.start("my program")
        self.enterContext(mock.patch.dict(os.environ, SECRET="theirs"))
        [code] = [block for block in readme_blocks() if ".accept()" in block]
        server = self.script(code.replace("protocols=", "bind='127.0.0.1:0', peers=sys.argv[1:], protocols="), ash.ticket)
        for n in range(int(os.environ.get("REQUESTS", "60"))):
            with ash.connect(ash.find(role="greeter"), "greet/1") as connection:
                send, recv = connection.open_bi()
                send.write_all(b"world")
                if n % 3 == 0:
                    send.reset()
                    self.assertRaises(DiscoveryError, recv.read)
                elif n % 3 == 2:
                    send.finish()
                    self.assertEqual(recv.read_to_end(100), b"hello, world")
        self.assertNotIn("Traceback", "".join(server.output))

    def test_events_start_before_the_first_read(self) -> None:
        ash = self.start()
        unread, read = ash.events(), ash.events()
        with self.start(name="birch", peers=ash.ticket):
            next(read)
        self.assertEqual([departure(read), departure(unread)], [(EventKind.LEFT, "birch")] * 2)

    def test_unserved_protocol_is_named(self) -> None:
        birch = self.start(peers=self.start().ticket)
        self.assertRaisesRegex(DiscoveryError, "does not serve", birch.connect, birch.find(), ECHO)

    def test_timeout_as_a_tag_is_logged(self) -> None:
        ash = self.start()
        with self.assertRaises(TimeoutError), sync.timeout(0):
            ash.find(timeout="1")
        self.log.expect("timeout_is_tag")

    def test_tilde_is_the_home_unless_that_directory_exists(self) -> None:
        home, cwd = self.directory(), self.directory()
        (cwd / "~/old").mkdir(0o700, parents=True)
        with mock.patch.dict(os.environ, HOME=str(home)), contextlib.chdir(cwd):
            for name in ("old", "new"):
                self.start(data_dir=f"~/{name}")
        self.assertEqual([[it.name for it in root.iterdir()] for root in (home, cwd / "~")], [["new"], ["old"]])
