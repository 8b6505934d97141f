"""Tests of the settings that reach beyond loopback."""

import contextlib
import ipaddress
import socket
import subprocess
from collections.abc import Iterator

from id_discovery import NobodyMet
from support import IsolatedCase

LINK = """
link add near type veth peer name far
link set near up
link set far up
address add 10.99.0.1/24 dev near
neighbour add 10.99.0.254 lladdr 02:00:00:00:00:01 dev near
route add default via 10.99.0.254
"""
"""A default route that ends at an interface without an address."""
ETH_P_IP = 0x0800


def unicast_destinations(capture: socket.socket) -> Iterator[str]:
    while True:
        destination = ipaddress.ip_address(capture.recv(20)[16:20])
        if not destination.is_multicast:
            yield str(destination)


class Tests(IsolatedCase):
    def test_private_network_contacts_no_third_party(self) -> None:
        subprocess.run(["ip", "-batch", "-"], input=LINK, text=True, check=True)
        self.addCleanup(subprocess.run, ["ip", "link", "delete", "near"], check=True)
        capture = self.enterContext(socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM))
        capture.bind(("far", ETH_P_IP))
        offices = self.office(), self.office_with_secret("correct-horse-battery-staple")
        for invitation in (offices[0].cli("invite"), offices[1].cli("ticket", "--with-secret")):
            data_dir = self.directory()
            for peers in ([invitation], []):
                with self.invited("office", peers=peers, bind=None, data_dir=data_dir) as node:
                    node.joined(30)
        with self.start(bind=None, relay=None) as ash, self.start(bind=None, relay=None, peers=ash.ticket) as birch:
            birch.joined(30)
        capture.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            self.fail(f"a packet was sent to {next(unicast_destinations(capture))}")
        # The capture works: on request, a node looks for the relays of n0.
        capture.settimeout(30)
        self.start(bind=None, relay=True)
        self.assertTrue(next(unicast_destinations(capture)))

    def test_data_directory_keeps_the_port(self) -> None:
        data_dir = self.directory()
        self.start(bind=None, data_dir=data_dir).leave()
        port = (data_dir / "port").read_text().strip()
        ash = self.start(bind=None, data_dir=data_dir)
        self.assertEqual(self.start(peers=f"127.0.0.1:{port}").find().id, ash.id)

    def test_processes_that_start_together_meet_the_network(self) -> None:
        self.start(bind=None, tags={"role": "old"})
        code = 'input("ready\\n"); print("found", start(bind=None).find(role="old").tags)'
        scripts = [self.script(code) for _ in range(2)]
        for script in scripts:
            script.expect("ready")
        for script in scripts:
            script.send()
        for script in scripts:
            script.expect("found")

    def test_mdns_can_be_disabled(self) -> None:
        hidden = self.start(bind=None, mdns=False)
        ash, birch = self.start(bind=None), self.start(bind=None)
        self.assertEqual(ash.find().id, birch.id)
        with self.assertRaises(NobodyMet):
            hidden.joined(0)
