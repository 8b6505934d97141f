"""Tests of the arguments of `start`, `find` and `set_tags`, and of logs."""

import logging
import socket
from typing import Any

from id_discovery import EventKind, InvalidArgument, NoMatch
from support import ECHO, Case, free_port, next_event, program


class Tests(Case):
    def test_wrong_type_names_the_argument(self) -> None:
        wrong: dict[str, Any] = {
            "network": 1, "secret": b"hunter2", "invitation": b"hunter2", "data_dir": 1, "name": 1, "tags": "a=b",
            "protocols": b"echo", "members_only": "yes", "peers": [1], "dns": 1, "mdns": "no", "dht": "no",
            "relay": 1.5, "relay_token": 1, "bind": ("127.0.0.1", 0), "advertise": None, "observer": "no",
            "allow": 1, "deny": [None], "operators": 1, "failure_timeout": "5", "remember_gone": "1h",
            "join_timeout": "5",
        }
        for name, value in wrong.items():
            with self.assertRaisesRegex(TypeError, f"{name} must be") as raised:
                self.start(**{name: value})
            self.assertNotIn("hunter2", str(raised.exception))
        with self.assertRaisesRegex(TypeError, "the tag 'port' must be a str, not int"):
            self.start().set_tags(port=80)  # type: ignore[arg-type]

    def test_invalid_value_names_the_cause(self) -> None:
        invalid: list[tuple[dict[str, Any], str]] = [
            ({"network": None}, "a secret needs the name"),
            ({"network": None, "secret": None}, "expected the name of a network"),
            ({"relay": "relay.example.org"}, "invalid relay"),
            ({"relay_token": "sesame"}, "needs the URL"),
            ({"relay": "http://127.0.0.1:1", "relay_token": "a b"}, "invalid relay token"),
            ({"dns": "a b"}, "invalid DNS name"),
            ({"deny": "ash"}, 'invalid node id "ash"'),
            ({"data_dir": ""}, "invalid data directory"),
            ({"observer": True, "protocols": ECHO}, "observer"),
            ({"remember_gone": -1}, "invalid remember_gone"),
            ({"join_timeout": float("nan")}, "invalid join_timeout"),
            ({"tags": {"big": "x" * 5000}}, "tag"),
        ]
        for settings, why in invalid:
            with self.assertRaisesRegex(InvalidArgument, why):
                self.start(**settings)

    def test_find_times_out(self) -> None:
        ash = self.start()
        with self.assertRaises(NoMatch) as raised:
            ash.find(role="nobody", timeout=0.05)
        self.assertIsInstance(raised.exception, TimeoutError)
        with self.assertRaisesRegex(InvalidArgument, "invalid timeout"):
            ash.find(timeout=-1)

    def test_parameter_names_remain_valid_tags(self) -> None:
        ash = self.start()
        self.start(peers=ash.ticket)
        birch = self.start(peers=ash.ticket, tags={"timeout": "5"})
        self.assertEqual(ash.find(timeout="5").id, birch.id)
        birch.set_tags(mapping="a", self="b")
        self.assertEqual(ash.find(mapping="a", self="b", timeout=float("inf")).id, birch.id)

    def test_mapping_holds_any_key(self) -> None:
        ash = self.start()
        birch = self.start(peers=ash.ticket, tags={"app.kubernetes.io/name": "web"})
        birch.set_tags({"example.org/zone": "a", "app.kubernetes.io/name": None}, role="web")
        self.assertEqual(ash.find({"example.org/zone": "a"}, role="web").tags, {"example.org/zone": "a", "role": "web"})

    def test_large_tags_are_found(self) -> None:
        tags = {"topology.kubernetes.io/region": "eu-west-1", "digest": "sha256:" + "ab" * 32, "url": "x" * 3000}
        ash = self.start()
        birch = self.start(peers=ash.ticket, tags=tags)
        self.assertEqual(ash.find(tags).id, birch.id)
        birch.set_tags(url="y" * 3000)
        self.assertEqual(ash.find(url="y" * 3000).tags, {**tags, "url": "y" * 3000})

    def test_name_change_is_announced(self) -> None:
        ash = self.start()
        birch, events = self.start(peers=ash.ticket, name="sapling"), ash.events()
        self.assertEqual(next(events).peer.name, "sapling")
        birch.set_name("birch")
        self.assertEqual(next_event(events, EventKind.CHANGED).peer.name, "birch")
        with self.assertRaisesRegex(InvalidArgument, "invalid name"):
            birch.set_name("a\nb")

    def test_observer_lists_without_being_listed(self) -> None:
        ash = self.start()
        observer = self.start(peers=ash.ticket, observer=True)
        self.assertEqual(observer.find().id, ash.id)
        birch = self.start(peers=ash.ticket, tags={"role": "late"})
        self.assertEqual(observer.find(role="late").id, ash.find(role="late").id)
        self.assertEqual([peer.id for peer in ash.peers()], [birch.id])

    def test_remember_gone_limits_the_list(self) -> None:
        ash = self.start(remember_gone=0)
        events = ash.events()
        with self.start(peers=ash.ticket):
            next(events)
        next_event(events, EventKind.LEFT)
        self.assertEqual(ash.gone(), [])

    def test_joins_by_dns(self) -> None:
        port = free_port()
        ash = self.start(bind=f"127.0.0.1:{port}")
        self.assertEqual(self.start(dns=f"localhost:{port}").find().id, ash.id)

    def test_own_relay_admits_only_its_token(self) -> None:
        address = f"127.0.0.1:{free_port(socket.SOCK_STREAM)}"
        self.run_program(program("id-lab"), "relay", "--bind", address, "--token", "sesame").expect("ready")
        ash = self.start(relay=f"http://{address}", relay_token="sesame")
        # An id has no address, so the peer is dialled at the relay.
        self.assertEqual(self.start(relay=[f"http://{address}"], relay_token="sesame", peers=ash.id).find().id, ash.id)
        self.start(relay=f"http://{address}", relay_token="wrong")
        self.assertIn(address, self.log.expect("relay_denied").getMessage())

    def test_wrong_secret_is_a_warning(self) -> None:
        ash = self.start()
        self.start(secret="another", peers=ash.ticket)
        for event in ("other_ticket", "other_network", "alone"):
            record = self.log.expect(event)
            self.assertEqual((record.name, record.levelno), ("id_discovery", logging.WARNING))
            self.assertIn("secret", record.getMessage())

    def test_debug_logs_contain_no_secret(self) -> None:
        logging.getLogger("id_discovery").setLevel(logging.DEBUG)
        secret = "correct-horse-battery-staple"
        invitations = [self.office_with_secret(secret).cli("ticket", "--with-secret"), self.office().cli("invite")]
        for invitation in invitations:
            with self.invited(invitation=invitation, data_dir=self.directory()) as node:
                node.joined(30)
        ash = self.start(protocols=ECHO)
        self.start(secret=secret, members_only=False, peers=ash.ticket).connect(ash.id, ECHO).closed()
        self.log.expect("other_network")
        self.assertEqual(self.log.expect("peer_added").levelno, logging.INFO)
        # Another thread delivers the records, in order. The refusal is the last one that this test causes.
        self.assertEqual(self.log.expect_message("non-member").levelno, logging.DEBUG)
        text = "".join(record.getMessage() for record in self.log.records)
        for hidden in (secret, *(invitation[20:40] for invitation in invitations)):
            self.assertNotIn(hidden, text)
