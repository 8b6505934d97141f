# Prometheus alert rules. Severity `page` needs immediate attention, and `warn` can wait.
# `job="id-node"` is the name of the scrape job; see docs/guides/prometheus.md.
groups:
  - name: id-node
    rules:
      - alert: IdNodeDown
        expr: up{job="id-node"} == 0
        for: 2m
        labels:
          severity: page
        annotations:
          summary: "{{ with $labels.name }}{{ . }} at {{ end }}{{ $labels.instance }} isn't scraped"
          description: "The node isn't running, or its /metrics can't be reached from here. Look at its log, then at /livez on its machine. If it is retired, remove it with `id-cli revoke NAME`, or without a roster with `id-cli forget NAME` at the node that serves /targets."
      - alert: IdNodeIsolated
        expr: id_isolated == 1 unless on (instance) id_standing{state="alone"} == 1
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.instance }} has no neighbour"
          description: "The node has no gossip connection, although it expects peers. `id-cli status` shows the last result of each discovery channel."
      # One node's metrics cover the whole network. The next rule, IdServiceDown and IdServiceDegraded
      # give one alert for all nodes, and ignore those that are cut off.
      - alert: IdMemberMissing
        expr: min by (job, member) (id_member_missing and on (job, instance) id_standing{state=~"member|alone"} == 1) == 1
        for: 10m
        labels:
          severity: warn
        annotations:
          summary: "The member {{ $labels.member }} is missing"
          description: "It has stopped, crashed or lost its network. If it is gone for good, remove it with `id-cli revoke NAME`, or without a roster with `id-cli forget NAME` on each node. If it may be off, give it the tag intermittent=true."
      - alert: IdNodeNotMember
        expr: id_standing{state=~"revoked|expired|unlisted"} == 1
        for: 5m
        labels:
          severity: warn
        annotations:
          summary: "{{ $labels.instance }} is {{ $labels.state }}"
          description: "The node is not on its network's roster. `id-cli status` says why, and how it can return."
      - alert: IdInvitationExpiring
        expr: max by (job) (id_invitations{state="expiring"}) > 0
        for: 10m
        labels:
          severity: warn
        annotations:
          summary: "A reusable invitation that members depend on expires soon"
          description: "After that, no machine can join with it, and a member whose lease has lapsed cannot return. `id-cli members` names it."
      - alert: IdNodeDuplicateIdentity
        expr: id_duplicate_identity == 1
        labels:
          severity: page
        annotations:
          summary: "Another node has the identity of {{ $labels.instance }}"
          description: "A disk was copied, or a backup restored while the original runs. `id-cli status` names its address. Stop the copy, delete its file `identity`, and start it."
      - alert: IdNodeRestarts
        expr: changes(process_start_time_seconds{job="id-node"}[30m]) > 3
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.instance }} restarts repeatedly"
          description: "More than three starts in half an hour. Its log says how each run ended."
      - alert: IdNodeLosesPeers
        expr: >-
          sum by (instance) (id_table_peers) < 0.5 * sum by (instance) (id_table_peers offset 1h)
          unless sum by (instance) (id_gone_peers{state!="left"}) == 0
          unless sum by (instance) (id_gone_peers{state!="left"}) == sum by (instance) (id_lost_ephemeral_members)
        for: 10m
        labels:
          severity: warn
        annotations:
          summary: "{{ $labels.instance }} knows half the peers it knew an hour ago"
          description: "They are lost, or the network is split: `id-cli peers --depth -1 --check` tells which."
      - alert: IdNodeTableFull
        expr: sum by (instance) (id_table_peers) > 0.95 * sum by (instance) (id_table_capacity)
        for: 10m
        labels:
          severity: warn
        annotations:
          summary: "The table of {{ $labels.instance }} is nearly full"
          description: "New peers evict unverified ones. `id-cli status` shows their introducers."
      - alert: IdNodeForgedAnnouncements
        expr: rate(id_announcements_refused_total{reason="bad_signature"}[10m]) > 0.1
        for: 10m
        labels:
          severity: warn
        annotations:
          summary: "{{ $labels.instance }} receives forged announcements"
          description: "They are rejected. `id-cli explain NODE` shows the peer that delivered them; --deny blocks it."
      - alert: IdNodeClock
        expr: sum by (instance) (rate(id_announcements_refused_total{reason=~"future_dated|expired"}[10m])) > 0.5 * sum by (instance) (rate(id_announcements_believed_total[10m])) and sum by (instance) (rate(id_announcements_refused_total{reason=~"future_dated|expired"}[10m])) > 0.01
        for: 10m
        labels:
          severity: warn
        annotations:
          summary: "{{ $labels.instance }} and its peers don't agree on the time"
          description: "Compare its clock with others: `timedatectl`, or `date -u` on both."
      # A crashed peer fails about one probe, which is no fault among ephemeral members.
      - alert: IdNodeProbesFail
        expr: >-
          sum by (instance) (rate(id_probes_total{outcome="failed"}[15m])) > 4 * sum by (instance) (rate(id_probes_total{outcome="answered"}[15m]))
          and sum by (instance) (rate(id_probes_total{outcome="failed"}[15m])) > 0.05
          unless (
            sum by (instance) (rate(id_probes_total{outcome="failed"}[15m])) <= 2 * sum by (instance) (rate(id_peers_removed_total{reason="suspected"}[15m]))
            and sum by (instance) (max_over_time(id_lost_ephemeral_members[15m])) > 0
          )
        for: 15m
        labels:
          severity: warn
        annotations:
          summary: "Most peers that {{ $labels.instance }} dials don't respond"
          description: "A firewall may drop its UDP, or an introducer may report invented peers. `id-cli status` shows the introducers."
      - alert: IdNodeBusy
        expr: sum by (instance) (rate(id_busy_total[10m])) > 1
        for: 10m
        labels:
          severity: warn
        annotations:
          summary: "{{ $labels.instance }} refuses callers"
          description: "Callers exceed a rate or connection limit; the label `what` of `id_busy_total` names it. Honest callers retry after a second."
      - alert: IdNodeDhtSilent
        expr: sum by (instance) (increase(id_dht_total{outcome=~"failed|timed_out"}[1h])) > 5 and sum by (instance) (increase(id_dht_total{outcome=~"found|done"}[1h])) == 0
        for: 10m
        labels:
          severity: warn
        annotations:
          summary: "{{ $labels.instance }} gets nothing from the DHT"
          description: "New nodes can't find it through the DHT. `id-cli doctor` checks name resolution and UDP."
      - alert: IdNodeStalledNeighbours
        expr: increase(id_gossip_events_total{event=~"cut_off|poisoned"}[1h]) > 10
        labels:
          severity: warn
        annotations:
          summary: "{{ $labels.instance }} cuts off neighbours"
          description: "Neighbours stop reading, or send messages that can't be forwarded. An occasional case is normal."
      - alert: IdServiceDown
        expr: >-
          max by (job, service) (
            sum by (job, instance, service) (id_service_instances{state=~"failing|unreachable"}) > 0
            unless on (job, instance, service) id_service_instances{state=~"up|unchecked"} > 0
            and on (job, instance) id_standing{state=~"member|alone"} == 1
          )
        for: 5m
        labels:
          severity: warn
        annotations:
          summary: "The service {{ $labels.service }} has no healthy instance"
          description: "Its instances fail their checks, or their hosts are gone. `id-cli services` lists them."
      # IdServiceFailing covers the hosts that Prometheus scrapes.
      - alert: IdServiceDegraded
        expr: >-
          max by (job, service) (
            id_service_instances{state="failing"} > 0
            and on (job, instance, service) id_service_instances{state=~"up|unchecked"} > 0
            and on (job, instance) id_standing{state=~"member|alone"} == 1
          )
          unless on (job, service) id_service_health{state="failing"} == 1
        for: 5m
        labels:
          severity: warn
        annotations:
          summary: "An instance of the service {{ $labels.service }} fails its check"
          description: "Others are still up. `id-cli services` names its host, and there it shows the reason."
      - alert: IdServiceFailing
        expr: id_service_health{state="failing"} == 1
        for: 5m
        labels:
          severity: warn
        annotations:
          summary: "The service {{ $labels.service }} on {{ $labels.instance }} fails its check"
          description: "The event `service_failing` in the node's log has the reason."
      - alert: IdServiceBusy
        expr: rate(id_service_refusals_total{reason="busy"}[10m]) > 0
        for: 10m
        labels:
          severity: warn
        annotations:
          summary: "{{ $labels.instance }} refuses connections to {{ $labels.service }}"
          description: "The node or one member is at its limit of connections. `id_service_open_connections` shows which service has them."
