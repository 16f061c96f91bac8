# Alerts for a ring of Chordite nodes: add this file to `rule_files` of Prometheus.
# Only a value's owner counts its eviction, so the rules for memory look for evictions in the whole ring.
# If one job has several rings, tell their targets apart by a label such as `ring`.
groups:
  - name: chordite
    rules:
      - alert: ChorditeNodeDown
        expr: up{job="chordite"} == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} does not answer: other nodes serve its values"
      - alert: ChorditeHostDown
        expr: max by (job) (chordite_hosts_down) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "a host of the ring is down, or runs outside the ring: chordite ring names it"
      - alert: ChorditeLinkBroken
        expr: chordite_peers_relayed > 0
        for: 5m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} reaches a host only through a third one: its log names the host"
      - alert: ChorditeNotMember
        expr: chordite_member == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has not joined the ring: its log names the nodes that it asks"
      - alert: ChorditeRingNotIdeal
        expr: min(chordite_ring_ideal) == 0
        for: 2m
        labels: {severity: warn}
        annotations:
          summary: "neighbours in the ring have disagreed for two minutes: run chordite ring --check"
      - alert: ChorditeSlotsUnserved
        expr: chordite_slots_unserved > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} does not serve all of its keys: see /readyz?verbose"
      - alert: ChorditeSlotsInDoubt
        expr: chordite_slots_in_doubt > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has slots in doubt: chordite ring on that host names the cause"
      - alert: ChorditeValuesMayBeLost
        # A host sets values aside just after its start, so the counter may never have been scraped at 0.
        expr: >-
          increase(chordite_slots_presumed_total[15m]) + increase(chordite_slots_given_up_total[15m]) > 0
          or increase(chordite_values_possibly_lost_total[15m]) > 0
          or (chordite_values_possibly_lost_total > 0 unless chordite_values_possibly_lost_total offset 15m)
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} has stopped waiting for hosts, or has set values aside: values may be old or missing"
      - alert: ChorditeSlotsWithoutRoom
        expr: chordite_slots_without_room > 0
        for: 5m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} has no room for some of its slots: raise memory_max, or free disk space"
      - alert: ChorditeClockWrong
        expr: chordite_clock_wrong > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has a wrong clock and is not ready: check its time service"
      - alert: ChorditeCopiesMissing
        expr: chordite_slots_lacking_copies > 0
        for: 15m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} has values with too few copies: look for a node that is down or full"
      - alert: ChorditeClocksDiffer
        expr: chordite_clock_skew_seconds > 0.25
        for: 5m
        labels: {severity: warn}
        annotations:
          summary: "the clock of {{ $labels.instance }} differs from another node's: check their time service"
      - alert: ChorditeLogRefusesWrites
        expr: chordite_wal_failed > 0 or chordite_wal_full > 0
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} refuses writes: its disk is full or has failed, see /readyz"
      - alert: ChorditeDiskHangs
        expr: chordite_wal_hung > 0
        labels: {severity: page}
        annotations:
          summary: "the disk of {{ $labels.instance }} hangs: check the device and its file system"
      - alert: ChorditeTombstonesDropped
        expr: >-
          increase(chordite_tombstones_dropped_total[15m]) > 0
          unless ignoring (instance) chordite_store_evicted_total > 0
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} has dropped tombstones that a copy may lack: deleted values may come back"
      - alert: ChorditeMemoryNearlyFull
        # A cache evicts from 90 % on, so a busy one stays above that.
        expr: >-
          chordite_store_used_bytes / chordite_store_limit_bytes > 0.9
          unless ignoring (instance) increase(chordite_store_evicted_total[5m]) > 0
        for: 5m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} will soon refuse writes: raise memory_max and reload"
      - alert: ChorditeMemoryRefusesWrites
        # A cache also counts a write that succeeds after an eviction, and then no request has failed.
        expr: >-
          (increase(chordite_store_refused_full_total[5m]) > 0
          or increase(chordite_store_refused_replica_full_total[5m]) > 0)
          unless (increase(chordite_failed_requests_total[5m]) == 0
          and ignoring (instance) increase(chordite_store_evicted_total[5m]) > 0)
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} refuses writes, because it or a replica lacks memory: raise memory_max and reload"
      - alert: ChorditeCertificateEnds
        expr: >-
          chordite_certificate_expiry_seconds - time() < 14 * 86400
          or (chordite_client_certificate_expiry_seconds > 0) - time() < 14 * 86400
        labels: {severity: warn}
        annotations:
          summary: "a certificate of {{ $labels.instance }} expires within two weeks: run chordite ca renew"
      - alert: ChorditeLinksRefused
        expr: rate(chordite_links_refused_total[5m]) > 0.1
        for: 10m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} refuses links, or other nodes refuse its links: see its log"
      - alert: ChorditeSlowReads
        expr: >
          histogram_quantile(0.99, sum by (instance, le)
          (rate(chordite_request_duration_seconds_bucket{operation="read"}[5m]))) > 0.1
        for: 10m
        labels: {severity: warn}
        annotations:
          summary: "one read in a hundred takes more than 100 ms at {{ $labels.instance }}"
