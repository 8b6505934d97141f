# Each rule of docs/alerts.yml, at a node that is as it describes and at one that is well: `promtool test rules` runs it.
rule_files: [../../../../docs/alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="id-node", instance="sick"}', values: '0x200' }
      - { series: 'up{job="id-node", instance="well"}', values: '1x200' }
      - { series: 'id_isolated{instance="sick"}', values: '1x200' }
      - { series: 'id_isolated{instance="well"}', values: '0x200' }
      - { series: 'id_isolated{instance="alone"}', values: '1x200' }
      - { series: 'id_standing{state="alone", instance="alone"}', values: '1x200' }
      - { series: 'id_standing{state="revoked", instance="sick"}', values: '1x200' }
      - { series: 'id_standing{state="revoked", instance="well"}', values: '0x200' }
      - { series: 'id_invitations{state="expiring", job="sick"}', values: '1x200' }
      - { series: 'id_invitations{state="expiring", job="well"}', values: '0x200' }
      - { series: 'id_duplicate_identity{instance="sick"}', values: '1x200' }
      - { series: 'id_duplicate_identity{instance="well"}', values: '0x200' }
      - { series: 'process_start_time_seconds{job="id-node", instance="sick"}', values: '0+60x200' }
      - { series: 'process_start_time_seconds{job="id-node", instance="well"}', values: '100x200' }
      - { series: 'id_table_peers{state="verified", instance="sick"}', values: '99x100 9x100' }
      - { series: 'id_table_peers{state="verified", instance="well"}', values: '50x200' }
      - { series: 'id_table_capacity{instance="sick"}', values: '100x200' }
      - { series: 'id_table_capacity{instance="well"}', values: '100x200' }
      - { series: 'id_announcements_refused_total{reason="bad_signature", instance="sick"}', values: '0+60x200' }
      - { series: 'id_announcements_refused_total{reason="bad_signature", instance="well"}', values: '0+1x200' }
      - { series: 'id_announcements_refused_total{reason="future_dated", instance="sick"}', values: '0+60x200' }
      - { series: 'id_announcements_refused_total{reason="future_dated", instance="well"}', values: '0+1x200' }
      - { series: 'id_announcements_believed_total{instance="sick"}', values: '0+60x200' }
      - { series: 'id_announcements_believed_total{instance="well"}', values: '0+60x200' }
      - { series: 'id_probes_total{outcome="failed", instance="sick"}', values: '0+600x200' }
      - { series: 'id_probes_total{outcome="failed", instance="well"}', values: '0+60x200' }
      - { series: 'id_probes_total{outcome="answered", instance="sick"}', values: '0+60x200' }
      - { series: 'id_probes_total{outcome="answered", instance="well"}', values: '0+60x200' }
      - { series: 'id_busy_total{what="connection", instance="sick"}', values: '0+120x200' }
      - { series: 'id_busy_total{what="connection", instance="well"}', values: '0+1x200' }
      - { series: 'id_dht_total{outcome="failed", instance="sick"}', values: '0+1x200' }
      - { series: 'id_dht_total{outcome="failed", instance="well"}', values: '0+1x200' }
      - { series: 'id_dht_total{outcome="found", instance="sick"}', values: '0x200' }
      - { series: 'id_dht_total{outcome="found", instance="well"}', values: '0+1x200' }
      - { series: 'id_gossip_events_total{event="cut_off", instance="sick"}', values: '0+1x200' }
      - { series: 'id_gossip_events_total{event="cut_off", instance="well"}', values: '0x200' }
      - { series: 'id_service_health{service="web", state="failing", instance="sick"}', values: '1x200' }
      - { series: 'id_service_health{service="web", state="failing", instance="well"}', values: '0x200' }
      - { series: 'id_service_refusals_total{service="web", reason="busy", instance="sick"}', values: '0+1x200' }
      - { series: 'id_service_refusals_total{service="web", reason="draining", instance="well"}', values: '0+1x200' }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="IdNodeDown", alertstate="firing"})
        eval_time: 90m
        exp_samples: [{ labels: '{instance="sick"}', value: 1 }]
      - expr: count by (instance) (ALERTS{alertname="IdNodeIsolated", alertstate="firing"})
        eval_time: 90m
        exp_samples: [{ labels: '{instance="sick"}', value: 1 }]
      - expr: count by (instance) (ALERTS{alertname="IdNodeNotMember", alertstate="firing"})
        eval_time: 90m
        exp_samples: [{ labels: '{instance="sick"}', value: 1 }]
      - expr: count by (job) (ALERTS{alertname="IdInvitationExpiring", alertstate="firing"})
        eval_time: 90m
        exp_samples: [{ labels: '{job="sick"}', value: 1 }]
      - expr: count by (instance) (ALERTS{alertname="IdNodeDuplicateIdentity", alertstate="firing"})
        eval_time: 90m
        exp_samples: [{ labels: '{instance="sick"}', value: 1 }]
      - expr: count by (instance) (ALERTS{alertname="IdNodeRestarts", alertstate="firing"})
        eval_time: 90m
        exp_samples: [{ labels: '{instance="sick"}', value: 1 }]
      - expr: count by (instance) (ALERTS{alertname="IdNodeLosesPeers", alertstate="firing"})
        eval_time: 130m
        exp_samples: [{ labels: '{instance="sick"}', value: 1 }]
      - expr: count by (instance) (ALERTS{alertname="IdNodeTableFull", alertstate="firing"})
        eval_time: 90m
        exp_samples: [{ labels: '{instance="sick"}', value: 1 }]
      - expr: count by (instance) (ALERTS{alertname="IdNodeForgedAnnouncements", alertstate="firing"})
        eval_time: 90m
        exp_samples: [{ labels: '{instance="sick"}', value: 1 }]
      - expr: count by (instance) (ALERTS{alertname="IdNodeClock", alertstate="firing"})
        eval_time: 90m
        exp_samples: [{ labels: '{instance="sick"}', value: 1 }]
      - expr: count by (instance) (ALERTS{alertname="IdNodeProbesFail", alertstate="firing"})
        eval_time: 90m
        exp_samples: [{ labels: '{instance="sick"}', value: 1 }]
      - expr: count by (instance) (ALERTS{alertname="IdNodeBusy", alertstate="firing"})
        eval_time: 90m
        exp_samples: [{ labels: '{instance="sick"}', value: 1 }]
      - expr: count by (instance) (ALERTS{alertname="IdNodeDhtSilent", alertstate="firing"})
        eval_time: 90m
        exp_samples: [{ labels: '{instance="sick"}', value: 1 }]
      - expr: count by (instance) (ALERTS{alertname="IdNodeStalledNeighbours", alertstate="firing"})
        eval_time: 90m
        exp_samples: [{ labels: '{instance="sick"}', value: 1 }]
      - expr: count by (instance) (ALERTS{alertname="IdServiceFailing", alertstate="firing"})
        eval_time: 90m
        exp_samples: [{ labels: '{instance="sick"}', value: 1 }]
      - expr: count by (instance) (ALERTS{alertname="IdServiceBusy", alertstate="firing"})
        eval_time: 90m
        exp_samples: [{ labels: '{instance="sick"}', value: 1 }]

  # Two nodes in good standing report, and a third that is cut off misses everything.
  - interval: 1m
    input_series:
      - { series: 'id_standing{job="id-node", instance="hub", state="member"}', values: '1x30' }
      - { series: 'id_standing{job="id-node", instance="new", state="member"}', values: '1x30' }
      - { series: 'id_standing{job="id-node", instance="cut-off", state="member"}', values: '0x30' }
      - { series: 'id_standing{job="id-node", instance="cut-off", state="isolated"}', values: '1x30' }
      - { series: 'id_member_missing{job="id-node", instance="hub", member="db", state="left"}', values: '1x30' }
      - { series: 'id_member_missing{job="id-node", instance="new", member="db", state="absent"}', values: '1x30' }
      - { series: 'id_member_missing{job="id-node", instance="hub", member="laptop", state="left"}', values: '0x30' }
      - { series: 'id_member_missing{job="id-node", instance="new", member="laptop", state="absent"}', values: '1x30' }
      - { series: 'id_member_missing{job="id-node", instance="cut-off", member="hub", state="out_of_reach"}', values: '1x30' }
      - { series: 'id_service_instances{job="id-node", instance="hub", service="stopped", state="up"}', values: '0x30' }
      - { series: 'id_service_instances{job="id-node", instance="hub", service="stopped", state="unreachable"}', values: '1x30' }
      - { series: 'id_service_instances{job="id-node", instance="new", service="stopped", state="unreachable"}', values: '1x30' }
      - { series: 'id_service_instances{job="id-node", instance="hub", service="behind-nat", state="up"}', values: '0x30' }
      - { series: 'id_service_instances{job="id-node", instance="hub", service="behind-nat", state="failing"}', values: '1x30' }
      - { series: 'id_service_instances{job="id-node", instance="hub", service="half", state="up"}', values: '1x30' }
      - { series: 'id_service_instances{job="id-node", instance="hub", service="half", state="failing"}', values: '1x30' }
      - { series: 'id_service_instances{job="id-node", instance="hub", service="scraped", state="up"}', values: '1x30' }
      - { series: 'id_service_instances{job="id-node", instance="hub", service="scraped", state="failing"}', values: '1x30' }
      - { series: 'id_service_health{job="id-node", instance="new", service="scraped", state="failing"}', values: '1x30' }
      - { series: 'id_service_instances{job="id-node", instance="hub", service="ssh", state="up"}', values: '0x30' }
      - { series: 'id_service_instances{job="id-node", instance="hub", service="ssh", state="unchecked"}', values: '1x30' }
      - { series: 'id_service_instances{job="id-node", instance="hub", service="ssh", state="unreachable"}', values: '1x30' }
      - { series: 'id_service_instances{job="id-node", instance="hub", service="drained", state="up"}', values: '0x30' }
      - { series: 'id_service_instances{job="id-node", instance="hub", service="drained", state="draining"}', values: '1x30' }
      - { series: 'id_service_instances{job="id-node", instance="hub", service="drained", state="failing"}', values: '0x30' }
      - { series: 'id_service_instances{job="id-node", instance="hub", service="well", state="up"}', values: '1x30' }
      - { series: 'id_service_instances{job="id-node", instance="hub", service="well", state="failing"}', values: '0x30' }
      - { series: 'id_service_instances{job="id-node", instance="cut-off", service="well", state="unreachable"}', values: '1x30' }
    promql_expr_test:
      - expr: count by (member) (ALERTS{alertname="IdMemberMissing", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (member) (ALERTS{alertname="IdMemberMissing", alertstate="firing"})
        eval_time: 11m
        exp_samples: [{ labels: '{member="db"}', value: 1 }]
      - expr: count by (service) (ALERTS{alertname="IdServiceDown", alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{service="behind-nat"}', value: 1 }, { labels: '{service="stopped"}', value: 1 }]
      - expr: count by (service) (ALERTS{alertname="IdServiceDegraded", alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{service="half"}', value: 1 }]

  # A rolling reboot: two members are off for four minutes each, and then the hub for less than two.
  - interval: 1m
    input_series:
      - { series: 'up{job="id-node", instance="hub"}', values: '1x11 0 0 1x16' }
      - { series: 'up{job="id-node", instance="db"}', values: '1 0 stale _ _ 1x25' }
      - { series: 'id_standing{job="id-node", instance="hub", state="member"}', values: '1x11 stale _ 0 1x15' }
      - { series: 'id_isolated{job="id-node", instance="hub"}', values: '0x11 stale _ 1 0x15' }
      - { series: 'process_start_time_seconds{job="id-node", instance="hub"}', values: '0x11 stale _ 840x16' }
      - { series: 'id_member_missing{job="id-node", instance="hub", member="db", state="left"}', values: '_ 1x3 stale' }
      - { series: 'id_member_missing{job="id-node", instance="hub", member="home", state="left"}', values: '_x6 1x3 stale' }
      - { series: 'id_service_instances{job="id-node", instance="hub", service="db", state="up"}', values: '1 0x3 1x25' }
      - { series: 'id_service_instances{job="id-node", instance="hub", service="db", state="unreachable"}', values: '0 1x3 0x25' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (count_over_time(ALERTS[30m])) > bool 0
        eval_time: 29m
        exp_samples:
          - { labels: '{alertname="IdMemberMissing", alertstate="pending"}', value: 1 }
          - { labels: '{alertname="IdNodeDown", alertstate="pending"}', value: 1 }
          - { labels: '{alertname="IdNodeIsolated", alertstate="pending"}', value: 1 }
          - { labels: '{alertname="IdServiceDown", alertstate="pending"}', value: 1 }

  # Each minute, ten ephemeral workers stop and five crash. After 90 minutes the last one stops. No alert is even pending.
  - interval: 1m
    input_series:
      - { series: 'up{job="id-node", instance="scheduler"}', values: '1x200' }
      - { series: 'id_isolated{job="id-node", instance="scheduler"}', values: '0x90 1x109' }
      - { series: 'id_standing{job="id-node", instance="scheduler", state="member"}', values: '1x90 0x109' }
      - { series: 'id_standing{job="id-node", instance="scheduler", state="alone"}', values: '0x90 1x109' }
      - { series: 'id_table_peers{job="id-node", instance="scheduler", state="verified"}', values: '40x90 0x109' }
      - { series: 'id_gone_peers{job="id-node", instance="scheduler", state="left"}', values: '0+10x90 900x109' }
      - { series: 'id_gone_peers{job="id-node", instance="scheduler", state="lost"}', values: '0+5x90 450x109' }
      - { series: 'id_gone_peers{job="id-node", instance="scheduler", state="out_of_reach"}', values: '0x200' }
      - { series: 'id_lost_ephemeral_members{job="id-node", instance="scheduler"}', values: '0+5x90 450x109' }
      - { series: 'id_probes_total{job="id-node", instance="scheduler", outcome="failed"}', values: '0+5x90 450x109' }
      - { series: 'id_probes_total{job="id-node", instance="scheduler", outcome="answered"}', values: '0+1x90 90x109' }
      - { series: 'id_peers_removed_total{job="id-node", instance="scheduler", reason="suspected"}', values: '0+5x90 450x109' }
    promql_expr_test:
      - expr: count_over_time(ALERTS[200m])
        eval_time: 199m
        exp_samples: []

  # The same fleet, but the scheduler's line is cut after 90 minutes.
  - interval: 1m
    input_series:
      - { series: 'up{job="id-node", instance="scheduler"}', values: '1x200' }
      - { series: 'id_isolated{job="id-node", instance="scheduler"}', values: '0x90 1x109' }
      - { series: 'id_standing{job="id-node", instance="scheduler", state="member"}', values: '1x90 0x109' }
      - { series: 'id_standing{job="id-node", instance="scheduler", state="alone"}', values: '0x200' }
      - { series: 'id_table_peers{job="id-node", instance="scheduler", state="verified"}', values: '40x90 0x109' }
      - { series: 'id_gone_peers{job="id-node", instance="scheduler", state="left"}', values: '0+10x90 900x109' }
      - { series: 'id_gone_peers{job="id-node", instance="scheduler", state="lost"}', values: '0+5x90 450x109' }
      - { series: 'id_gone_peers{job="id-node", instance="scheduler", state="out_of_reach"}', values: '0x90 40x109' }
      - { series: 'id_lost_ephemeral_members{job="id-node", instance="scheduler"}', values: '0+5x90 450x109' }
      - { series: 'id_probes_total{job="id-node", instance="scheduler", outcome="failed"}', values: '0+5x90 450x109' }
      - { series: 'id_probes_total{job="id-node", instance="scheduler", outcome="answered"}', values: '0+1x90 90x109' }
      - { series: 'id_peers_removed_total{job="id-node", instance="scheduler", reason="suspected"}', values: '0+5x90 450x109' }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 95m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 96m
        exp_samples: [{ labels: '{alertname="IdNodeIsolated"}', value: 1 }]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 101m
        exp_samples: [{ labels: '{alertname="IdNodeIsolated"}', value: 1 }, { labels: '{alertname="IdNodeLosesPeers"}', value: 1 }]

  # The fleet keeps running. After 90 minutes a permanent member crashes, and so does the last host of a service. From 120 minutes on, live peers fail their probes too.
  - interval: 1m
    input_series:
      - { series: 'up{job="id-node", instance="scheduler"}', values: '1x200' }
      - { series: 'id_isolated{job="id-node", instance="scheduler"}', values: '0x200' }
      - { series: 'id_standing{job="id-node", instance="scheduler", state="member"}', values: '1x200' }
      - { series: 'id_standing{job="id-node", instance="scheduler", state="alone"}', values: '0x200' }
      - { series: 'id_table_peers{job="id-node", instance="scheduler", state="verified"}', values: '40x200' }
      - { series: 'id_gone_peers{job="id-node", instance="scheduler", state="left"}', values: '0+10x90 900x109' }
      - { series: 'id_gone_peers{job="id-node", instance="scheduler", state="lost"}', values: '0+5x90 451x109' }
      - { series: 'id_gone_peers{job="id-node", instance="scheduler", state="out_of_reach"}', values: '0x200' }
      - { series: 'id_lost_ephemeral_members{job="id-node", instance="scheduler"}', values: '0+5x90 450x109' }
      - { series: 'id_probes_total{job="id-node", instance="scheduler", outcome="failed"}', values: '0+5x90 450x29 450+30x79' }
      - { series: 'id_probes_total{job="id-node", instance="scheduler", outcome="answered"}', values: '0+1x90 90x109' }
      - { series: 'id_peers_removed_total{job="id-node", instance="scheduler", reason="suspected"}', values: '0+5x90 450x109' }
      - { series: 'id_member_missing{job="id-node", instance="scheduler", member="db", state="lost"}', values: '_x91 1x109' }
      - { series: 'id_service_instances{job="id-node", instance="scheduler", service="job", state="up"}', values: '1x90 0x109' }
      - { series: 'id_service_instances{job="id-node", instance="scheduler", service="job", state="unreachable"}', values: '0x90 1x109' }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 95m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 96m
        exp_samples: [{ labels: '{alertname="IdServiceDown"}', value: 1 }]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 100m
        exp_samples: [{ labels: '{alertname="IdServiceDown"}', value: 1 }]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 101m
        exp_samples: [{ labels: '{alertname="IdMemberMissing"}', value: 1 }, { labels: '{alertname="IdServiceDown"}', value: 1 }]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 145m
        exp_samples: [{ labels: '{alertname="IdMemberMissing"}', value: 1 }, { labels: '{alertname="IdNodeProbesFail"}', value: 1 }, { labels: '{alertname="IdServiceDown"}', value: 1 }]
