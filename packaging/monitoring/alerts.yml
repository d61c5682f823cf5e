# Alert rules for Prometheus. One or two agents are enough as targets, because each knows all members.
# Only SerfEventsMissed and SerfHandlerFailed need every agent as a target.
groups:
  - name: serf
    rules:
      - alert: SerfAgentDown
        expr: up{job="serf"} == 0
        for: 1m
        annotations:
          summary: "No answer from the Serf agent on {{ $labels.instance }}"
      - alert: SerfMembersFailed
        expr: serf_agent_serf_members_failed > 0
        for: 2m
        annotations:
          summary: "{{ $value }} members have failed, as seen by {{ $labels.instance }}"
      - alert: SerfAgentAlone
        expr: serf_agent_serf_members_alive == 1
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} reaches no other member: it is cut off, or all others are"
      - alert: SerfHandlerFailed
        expr: serf_agent_agent_handlers_failures_total and serf_agent_agent_handlers_failing > 0
        annotations:
          summary: "A handler on {{ $labels.instance }} has missed a member event ({{ $value }} handler failures so far): run serf health there"
      - alert: SerfMembersFlap
        expr: increase(serf_agent_serf_member_flap_total[15m]) > 3
        annotations:
          summary: "Members fail and come back, as seen by {{ $labels.instance }}: an unstable host or network"
      - alert: SerfAgentUnhealthy
        expr: min_over_time(serf_agent_memberlist_health_score[5m]) > 0 and serf_agent_serf_members_alive > 1
        annotations:
          summary: "{{ $labels.instance }} is slow, or its network loses packets"
      - alert: SerfEventsMissed
        # An agent that was down reports its losses before its first scrape, so its counter never rises.
        expr: >-
          increase(serf_agent_serf_missed_events_total[10m]) > 0
          or (serf_agent_serf_missed_events_total > 0 unless serf_agent_serf_missed_events_total offset 10m)
        annotations:
          summary: "{{ $labels.instance }} has missed user events: its log has the reason"
      - alert: SerfReloadFailed
        expr: serf_agent_agent_reload_successful == 0
        annotations:
          summary: "The last reload on {{ $labels.instance }} failed: its log has the reason"
      - alert: SerfKeyWorn
        expr: serf_agent_serf_key_budget > 50
        annotations:
          summary: "The encryption key is half used up: run serf keys -rotate"
