"""Tests of invitations and members-only connections, beside a real daemon."""

from datetime import UTC, datetime

from id_discovery import (
    ConnectionClosed,
    DiscoveryError,
    EventKind,
    IncompleteList,
    InvalidArgument,
    NobodyMet,
    NotMember,
    PeerState,
    sync,
)
from support import ECHO, LOCAL, Case, free_port

SECRET = "correct-horse-battery-staple"


class Tests(Case):
    def assert_refused(self, caller: sync.Discovery, server: sync.Discovery) -> None:
        with self.assertRaises(ConnectionClosed) as closed:
            caller.connect(server.id, ECHO).accept_uni()
        self.assertEqual(closed.exception.code, 403)

    def test_unset_secret_is_an_error(self) -> None:
        for members_only in (None, True):
            with self.assertRaisesRegex(InvalidArgument, "anybody can become a member"):
                self.start(secret=None, members_only=members_only)
        with self.assertRaisesRegex(InvalidArgument, "anybody can become a member"):
            sync.Discovery.start("tests", invitation=None, **LOCAL)
        on_purpose = self.enterContext(sync.Discovery.start("tests", **LOCAL))
        self.assertEqual(self.start(secret=None, members_only=False, peers=on_purpose.ticket).find().id, on_purpose.id)

    def test_outsider_never_reaches_accept(self) -> None:
        ash = self.start(protocols=ECHO)
        for secret in ("another", None):
            self.assert_refused(self.start(secret=secret, members_only=False, peers=ash.ticket), ash)
        newcomer = self.start(peers=ash.ticket)
        with newcomer.connect(ash.id, ECHO):
            self.assertEqual(next(ash.accept()).peer, newcomer.id)

    def test_outsider_is_served_on_request_or_without_a_secret(self) -> None:
        without_secret = self.enterContext(sync.Discovery.start("tests", protocols=ECHO, **LOCAL))
        for ash in (self.start(protocols=ECHO, members_only=False), without_secret):
            outsider = self.start(secret="another", members_only=False, peers=ash.ticket)
            with outsider.connect(ash.id, ECHO):
                self.assertEqual(next(ash.accept()).peer, outsider.id)

    def test_connect_rejects_an_outsider(self) -> None:
        outsider = self.start(secret="another", members_only=False, protocols=ECHO)
        with self.assertRaisesRegex(NotMember, "not a member"):
            self.start(peers=outsider.ticket).connect(outsider.id, ECHO)

    def test_try_peers_fails_until_the_list_is_complete(self) -> None:
        data_dir = self.directory()
        with self.start(data_dir=data_dir) as stopped:
            ticket = stopped.ticket
        birch = self.start(peers=ticket)
        with self.assertRaisesRegex(IncompleteList, "incomplete list of peers: (joining|isolated): ") as raised:
            birch.try_peers()
        self.assertIn(raised.exception.standing.state, ("joining", "isolated"))
        self.assertEqual(birch.peers(), [])
        ash = self.start(data_dir=data_dir, peers=birch.ticket)
        birch.joined(30)
        birch.find()
        self.assertEqual([peer.id for peer in birch.try_peers()], [ash.id])

    def test_access_lists_disconnect_and_refuse(self) -> None:
        ash = self.start(protocols=ECHO)
        birch = self.start(peers=ash.ticket, protocols=ECHO)
        connection = birch.connect(ash.id, ECHO)
        accepted = next(ash.accept())
        ash.set_access(deny=accepted.peer)
        self.assertIn("403", connection.closed())
        for settings in ({"deny": birch.id}, {"allow": [ash.id]}):
            cedar = self.start(peers=birch.ticket, **settings)
            with self.assertRaises(DiscoveryError):
                cedar.connect(birch.id, ECHO)
        with self.start(peers=birch.ticket, allow=birch.id).connect(birch.id, ECHO) as allowed:
            self.assertEqual(allowed.peer, birch.id)

    def test_invitation_is_enough(self) -> None:
        invitations = [
            self.office().cli("invite", "--name", "app", "--reusable"),
            self.office_with_secret(SECRET).cli("ticket", "--with-secret"),
        ]
        for invitation in invitations:
            ash = self.invited(invitation=invitation + "\n", protocols=ECHO, tags={"role": "first"})
            self.assertEqual(ash.find().name, "cellar")
            self.assertEqual(self.invited("office", peers=invitation).find(role="first").id, ash.id)
            self.assert_refused(self.start("office", members_only=False, peers=ash.ticket), ash)

    def test_ticket_beside_a_secret_only_names_peers(self) -> None:
        ticket = self.office_with_secret(SECRET).cli("ticket", "--with-secret")
        ash = self.start("office", secret=SECRET, peers=ticket, protocols=ECHO)
        self.assertEqual(ash.find().name, "cellar")
        other = self.start("office", secret="another", members_only=False, peers=[ticket, ash.ticket])
        self.assert_refused(other, ash)

    def test_conflict_with_the_invitation_is_an_error(self) -> None:
        roster = self.office().cli("invite", "--name", "app", "--reusable")
        ticket = self.office_with_secret(SECRET).cli("ticket", "--with-secret")
        for invitation in (roster, ticket):
            for network, settings, why in [
                ("home", {"peers": invitation}, 'is for the network "office"'),
                ("office", {"invitation": invitation, "secret": "another"}, "secret conflicts"),
                (invitation, {}, "pass invitations as `invitation`"),
                (None, {"invitation": invitation[:-9]}, "invalid invitation"),
                ("office", {"peers": invitation[:-9]}, "invalid ticket"),
                ("office", {"secret": SECRET, "deny": invitation}, "invalid node id"),
            ]:
                with self.assertRaisesRegex(InvalidArgument, why) as raised:
                    self.invited(network, **settings)
                self.assertNotIn(invitation[20:40], repr(raised.exception))
        self.assertEqual(self.invited("office", secret=SECRET, peers=ticket).find().name, "cellar")

    def test_unusable_invitation_is_an_error(self) -> None:
        office, data_dir = self.office(), self.directory()
        used, unused = office.cli("invite", "--name", "ash"), office.cli("invite", "--name", "birch")
        self.invited(invitation=used).leave()
        with self.assertRaisesRegex(DiscoveryError, "ask an operator"):
            self.invited(invitation=used, data_dir=data_dir)
        office.daemon.kill()
        with self.assertRaises(NobodyMet):
            self.invited(invitation=unused, data_dir=data_dir, join_timeout=0.2)

    def test_follows_a_secret_change_and_restarts(self) -> None:
        office, data_dir = self.office_with_secret(SECRET), self.directory()
        invitation = office.cli("ticket", "--with-secret")
        with self.invited(invitation=invitation, data_dir=data_dir, tags={"role": "app"}) as app:
            app.joined(30)
            for step in (["add"], ["use"], ["remove", "--yes"]):
                office.cli("secret", *step)
            self.assertNotEqual(office.cli("secret", "show"), SECRET)
            newcomer = self.invited(invitation=office.cli("ticket", "--with-secret"))
            self.assertEqual(newcomer.find(role="app").id, app.id)
        for run, settings in enumerate([{"invitation": invitation}, {}]):
            with self.invited(data_dir=data_dir, tags={"run": str(run)}, **settings):
                self.assertEqual(newcomer.find(run=str(run)).id, app.id)

    def test_follows_a_named_operator(self) -> None:
        office = self.office_with_secret(SECRET)
        operator = office.cli("secret", "status").split("trusted operator: ")[1].split()[0]
        app = self.start("office", secret=SECRET, peers=office.cli("ticket"), operators=operator, tags={"role": "app"})
        app.joined(30)
        for step in (["add"], ["use"], ["remove", "--yes"]):
            office.cli("secret", *step)
        self.assertEqual(self.invited(invitation=office.cli("ticket", "--with-secret")).find(role="app").id, app.id)

    def test_revoked_member_is_disconnected(self) -> None:
        office = self.office()
        server = self.invited(invitation=office.cli("invite", "--name", "server"), protocols=ECHO, tags={"role": "echo"})
        laptop = self.invited(invitation=office.cli("invite", "--name", "laptop"))
        connection = laptop.connect(laptop.find(role="echo"), ECHO)
        accepted = next(server.accept())
        office.cli("revoke", "laptop", "--yes")
        self.assertIn("403", connection.closed())
        self.log.expect_message("has revoked this machine")
        self.assertEqual(laptop.standing().state, "revoked")
        self.assertRaisesRegex(IncompleteList, "revoked", laptop.try_peers)
        with self.assertRaises(ConnectionClosed):
            accepted.accept_uni()

    def test_data_directory_stays_private(self) -> None:
        data_dir = self.directory()
        ash = self.start(data_dir=data_dir)
        with self.assertRaisesRegex(DiscoveryError, "another node runs"):
            self.start(data_dir=data_dir)
        ash.leave()
        with self.assertRaisesRegex(InvalidArgument, 'belongs to the private network "tests"'):
            self.invited("open", data_dir=data_dir)
        again = self.invited("tests", data_dir=data_dir, bind=f"127.0.0.1:{free_port()}")
        self.assertEqual(self.start(peers=again.ticket).find().id, ash.id)

    def test_files_of_a_daemon_enter_no_other_network(self) -> None:
        data_dir = self.directory()
        self.start(data_dir=data_dir).leave()
        (data_dir / "blobs").mkdir()
        ticket = self.office_with_secret(SECRET).cli("ticket", "--with-secret")
        with self.assertRaisesRegex(InvalidArgument, "another private network"):
            self.start(secret="another", data_dir=data_dir)
        with self.assertRaisesRegex(InvalidArgument, "another private network"):
            self.invited(invitation=ticket, data_dir=data_dir)
        ash = self.start(data_dir=data_dir)
        self.assertEqual(self.start(peers=ash.ticket).find().id, ash.id)

    def test_gone_peer_is_listed_until_forgotten(self) -> None:
        ash = self.start()
        events = ash.events()
        with self.start(name="birch", peers=ash.ticket):
            here = next(events).peer
            self.assertEqual((here.state, here.ip, here.gone_since), (PeerState.HERE, "127.0.0.1", None))
        self.assertEqual(next(events).kind, EventKind.LEFT)
        [gone] = ash.gone()
        self.assertEqual((gone, gone.state), (here, PeerState.LEFT))
        self.assertLess(abs((datetime.now(UTC) - (gone.gone_since or datetime.min)).total_seconds()), 60)
        self.assertEqual([ash.forget(gone), ash.forget(gone.id)], [True, False])
