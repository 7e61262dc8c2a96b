#!/bin/bash
# The host of the etcd leader drops off the network, RUNS times. Patroni must not demote its primary.
. "$(dirname "$0")/env.sh"
begin_lab
. "$LAB_HOME/members.sh"
# Six runs lose the host at each of the six offsets below.
: "${RUNS:=6}"

# Packets to and from the member's ports vanish, and its outgoing connections go silent.
lose_host() {
  local ports="{ $((BASE_PORT + 10 * $1)), $((BASE_PORT + 10 * $1 + 1)) }"
  nft -f - <<<"table ip lost { chain in {
    type filter hook input priority 0; tcp dport $ports drop; tcp sport $ports drop; }; }" &&
    kill -STOP "$(cat "$LAB/etcd-$1.pid")" || exit 1
}
reboot_hosts() {
  local i
  for i in "$@"; do stop_pid "$LAB/etcd-$i.pid" KILL; done
  nft delete table ip lost || exit 1
  start_members "$@"
}
has_demoted() { grep -qi 'demot' "$LAB/patroni$L.log"; }
is_undisturbed() { [ -s "$LAB/patroni$L.log" ] && ! has_demoted && timeline_is "$L" "$TIMELINE"; }

start_members 0 1 2
for n in $NODES; do lab patroni-start "$n"; done
find_leader
TIMELINE=$(timeline "$L")

for run in $(seq "$RUNS"); do
  VICTIM=$(etcd_leader)
  [ -n "$VICTIM" ] || fail "etcd has no leader" || exit 1
  log "---- run $run: the host of m$VICTIM, the etcd leader, is lost"
  # Just before Patroni's next cycle, so that its requests meet the election.
  SEEN=$(wc -l <"$LAB/patroni$L.log")
  has_cycled() { tail -n "+$((SEEN + 1))" "$LAB/patroni$L.log" | grep -q 'no action'; }
  wait_for $((4 * LOOP_WAIT)) "Patroni ends a cycle" has_cycled
  sleep "$((LOOP_WAIT - 1)).$((run % 6))"
  lose_host "$VICTIM"
  stays "$TTL" "$L"
  check "pg$L was not demoted" is_undisturbed || exit 1
  reboot_hosts "$VICTIM"
done

log "---- two hosts are lost, which the same check must notice"
lose_host 0
lose_host 1
wait_for $((TTL + LOOP_WAIT + 20)) "pg$L is demoted" has_demoted
reboot_hosts 0 1
