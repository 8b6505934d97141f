# Each rule of docs/alerts.yml, at a node that is as it describes and at one that is well: `promtool test rules` runs it.
rule_files: [../../docs/alerts.yml]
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
