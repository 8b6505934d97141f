# Runs under a systemd that was booted for it. One line for each thing that was looked at.
[ -d /stage/out ] || exit
exec 2> /stage/out/log > /stage/out/report
echo began
set -x
secret=/etc/credstore/id-node.topic-secret

is() { # what, whether
    if [ "$2" = 0 ]; then echo "ok     $1"; else echo "WRONG  $1"; fi
}
says() { systemctl show id-node --property "$1" --value; }
eventually() { # a command, for ten seconds
    for _ in $(seq 100); do "$@" && return; sleep 0.1; done
    return 1
}
is_named() { id-cli status | grep -q "^name: $1$"; }
has_status() { says StatusText | grep -q "$1"; }
has_restarted() { [ "$(says NRestarts)" = "$1" ] && [ "$(says ActiveState)" = active ]; }

! systemctl start id-node && [ "$(says ExecMainStatus)" = 2 ]; is "it refuses its topic without a secret" $?
systemctl reset-failed id-node
settings=$(cat /etc/id-node/id-node.toml)
: > /etc/id-node/id-node.toml
systemctl start id-node && systemctl stop id-node; is "it starts without a topic and a secret" $?
echo "$settings" > /etc/id-node/id-node.toml
install -D --mode 600 /stage/topic-secret "$secret"
systemctl start id-node; is "it starts" $?
pid=$(says MainPID)
grep -q '^CapEff:\s*0000000000000000$' "/proc/$pid/status"; is "without capabilities" $?
grep -q '^NoNewPrivs:\s*1$' "/proc/$pid/status"; is "without a way to more of them" $?
grep -q '^Seccomp:\s*2$' "/proc/$pid/status"; is "with few system calls" $?
! grep -q '^Uid:\s*0' "/proc/$pid/status"; is "not as root" $?
test -f /var/lib/private/id-node/identity; is "with a state directory" $?
id-cli ping > /dev/null; is "it answers" $?
is_named before; is "in the network of the secret that it was handed" $?
eventually has_status "0 peers"; is "it says how it does" $?
id-node config show | grep -q '^topic = "office" .*id-node.toml'; is "its settings are shown" $?
id-node config show | grep -q '^# The network is private'; is "and its network" $?
id-cli doctor --json > /stage/out/doctor
grep -q '"step": *"rpc"' /stage/out/doctor && ! grep -q n0 /stage/out/doctor; is "doctor asks whom it asks" $?
as_user() { setpriv --reuid 65534 --regid 65534 --clear-groups env HOME=/tmp "$@"; }
as_user id-cli ping > /dev/null; is "other users reach it" $?
as_user id-cli peers --json | grep -q '"topic": "office"'; is "and read its list" $?
as_user id-cli status | grep -q '^name: before$'; is "and its status" $?
as_user id-cli peers --depth 1 > /stage/out/user 2>&1; [ $? = 2 ] && grep -q "needs the secret" /stage/out/user
is "but dial nobody" $?
as_user id-cli services > /dev/null; is "they list its services" $?
test -S /var/lib/id-node/node.sock && test -S /run/id-node/guest.sock; is "it has both sockets" $?
! as_user test -w /var/lib/id-node/node.sock; is "of which other users cannot reach the owner's" $?
! as_user touch /run/id-node/impostor; is "nor replace their own" $?
# A network namespace has no way to the node's ports.
unshare --net id-cli status --json | grep -q '"introducers": {'; is "root reads it without a network" $?
unshare --net setpriv --reuid 65534 --regid 65534 --clear-groups env HOME=/tmp id-cli status | grep -q '^name: before$'
is "and so do other users" $?

sed -i s/before/after/ /etc/id-node/id-node.toml
systemctl reload id-node; is "it reloads" $?
eventually is_named after; is "and has the new name" $?

# A second node, of nobody's, to be met.
id-node --ephemeral --bind 127.0.0.1:0 --no-relay --no-dht --topic office \
    --topic-secret-file "$secret" --bootstrap "$(id-cli ticket)" > /dev/null &
eventually has_status "1 peer, 1 neighbour"; is "it meets another" $?

id=$(id-cli status | head -1)
kill -STOP "$pid"
eventually has_restarted 1; is "it is restarted when it hangs" $?
[ "$(id-cli status | head -1)" = "$id" ]; is "as who it was" $?
kill -KILL "$(says MainPID)"
eventually has_restarted 2; is "and when it is killed" $?

systemctl stop id-node; is "it stops" $?
[ "$(says Result)" = success ]; is "as it should" $?

# systemd before 251 finds no credential by a relative name.
grep -v '^LoadCredential=topic-secret:' /etc/systemd/system/id-node.service > /etc/systemd/system/old.service
rm -r /var/lib/private/id-node
systemctl daemon-reload && systemctl start old
id-node config show | grep -q '^# The network is private'; is "it is private without a search of the credential store" $?
systemctl stop old

has_failed_often() { [ "$(says NRestarts)" -gt 8 ]; }
echo 'bind = "192.0.2.7:4433"' >> /etc/id-node/id-node.toml
systemctl start --no-block id-node
eventually has_failed_often; is "it keeps trying without its address" $?
ip address add 192.0.2.7/32 dev lo
eventually systemctl --quiet is-active id-node; is "and starts when that appears" $?

# Root's commands find the service without a flag.
systemctl stop id-node
! id-node leave; is "it doesn't leave while its credential would undo that" $?
rm "$secret"
: > /etc/id-node/id-node.toml
! as_user id-node leave; is "other users aren't told that it has left" $?
id-node leave && test ! -e /var/lib/id-node/identity; is "root takes it out of its network" $?
id-node init home --data-dir /tmp/hub --bind 127.0.0.1:4434 > /dev/null &
at_hub() { id-cli --data-dir /tmp/hub "$@"; }
is_listed() { at_hub peers --depth 0 --tag "$1" | grep -q attic; }
eventually at_hub invite --name attic > /tmp/invitation
id-node join --file /tmp/invitation --no-start --data-dir /var/lib/id-node \
    --bootstrap 127.0.0.1:4434 --bind 127.0.0.1:4435 --tag role=db
systemctl start id-node
eventually is_listed role=db; is "it has the tag that it joined with" $?
id-node config set service ssh=22 2>&1 | grep -q 'service: applied'; is "it applies a change" $?
eventually is_listed svc.ssh; is "which its peer sees" $?
echo '# nobody' > /root/denied
! id-node config set deny-file=/root/denied; is "it refuses a file that only root can read" $?
own() { as_user env HOME=/tmp/ash id-node "$@"; }
own init copy --no-start --service ssh=22
! own config unset service ssh 2> /stage/out/user && grep -q /var/lib/id-node /stage/out/user
is "a user's stopped copy isn't changed in its place" $?
own config show | grep -q "Warning.*/var/lib/id-node"; is "nor shown as the node" $?
id-node config set http=127.0.0.1:443 2>&1 | grep -q 'only root'; is "it warns of a privileged port" $?
id-node config unset http
id-node config set http=off
systemctl restart id-node
as_user id-cli peers; [ $? = 2 ] && test ! -e /run/id-node/guest.sock; is "other users get nothing without HTTP" $?
id-node config unset http
echo 'nmae = 1' > /etc/id-node/id-node.toml
systemctl reload id-node
eventually has_status "reload failed.*nmae"; is "a failed reload is in its status" $?
! id-node config show; is "and fails config show" $?
: > /etc/id-node/id-node.toml
has_tags() { id-cli status | grep -q '^tags: role=db, svc.ssh'; }
systemctl restart id-node
eventually has_tags; is "and keeps its settings across a restart" $?

# Two instances of the template beside the plain unit, each the hub of its own network.
! systemctl start id-node@mistyped; is "an instance needs its configuration file" $?
for name in work lab; do
    : > /etc/id-node/$name.toml
    ID_DATA_DIR=/var/lib/id-node@$name id-node init $name --name at-$name --no-start
done
systemctl start id-node@work id-node@lab; is "two instances start beside it" $?
users=$(for unit in id-node id-node@work id-node@lab; do systemctl show $unit --property UID --value; done | sort -u)
[ "$(echo "$users" | wc -l)" = 3 ]; is "each as its own user" $?
! journalctl --unit 'id-node@*' | grep -q relay_not_served; is "on ports of its own" $?
is_named attic; is "the plain unit stays the default" $?
export ID_DATA_DIR=/var/lib/id-node@work
is_named at-work; is "root selects an instance" $?
as_user id-cli status | grep -q '^name: at-work$'; is "and so do other users" $?
id-node config set tag site=work 2>&1 | grep -q 'applied'; is "the instance applies a change" $?
unset ID_DATA_DIR
has_tags && ! id-cli status | grep -q site=work; is "which the plain unit does not get" $?
systemctl stop id-node@work id-node@lab

# The guide's handler under its unit, with a wait of one second for a machine that has stopped.
sed -n '/^#!.bin.sh$/,/^esac$/p' /stage/monitoring.md | sed 's/sleep 600/sleep 1/' > /etc/id-node/on-event.sh
chmod 755 /etc/id-node /etc/id-node/on-event.sh
has_logged() { journalctl --no-pager --output cat | grep -q "^$1"; }
systemctl start id-watch
eventually has_logged "ready: waiting for events"; is "the handler's unit follows the node" $?
at_hub invite --name garage > /tmp/invitation
id-node join --file /tmp/invitation --data-dir /tmp/garage --bootstrap 127.0.0.1:4434 --bind 127.0.0.1:4436 > /tmp/garage.out &
garage=$!
finds_garage() {
    systemd-run --quiet --wait --property DynamicUser=yes id-cli peers --local --expect "$(sed -n 's/^node id: //p' /tmp/garage.out)"
}
eventually grep -q '^node id: ' /tmp/garage.out && eventually finds_garage; is "its user finds a member that is up" $?
kill "$garage"
eventually has_logged "garage is missing"; is "and reports a member that stays off" $?
systemctl stop id-node
eventually has_logged "this machine's node has stopped"; is "and the end of the node" $?
systemctl stop id-watch
[ "$(systemctl show id-watch --property Result --value)" = success ]; is "and stops" $?
journalctl --unit id-node --unit 'id-node@*' --unit id-watch --no-pager --output cat >&2
echo done
