# For pages.slow.test.ts: puts the cluster of docs/operating/cluster.md and docs/operating/recovery.md into the state that each section
# is meant for, and checks the result. `section` is called at each heading. RELEASE is a built earlier release.
QUOTA=2097152
server=dist/etcd.js
check=:
pending=9

function etcd-node { exec node "$server" "$@"; }
crash() { kill -KILL $(cat $1.pid); wait $(cat $1.pid) || true; }
until_logged() { until grep -q "$2" $1.log; do sleep 0.2; done; }
expect_value() { [ "$(etcdctl get "$1" --print-value-only)" = "$2" ]; }

section() {
  $check
  [ $check = : ] || pending=$((pending - 1))
  check=:
  case $1 in
    'Three members with TLS') server=$RELEASE/dist/etcd.js ;;
    'Rolling upgrade') before_upgrade; check=after_upgrade ;;
    'Replacing a failed member') crash s3; check=after_replacement ;;
    'Replacing a member by hand') crash s1; check=after_replacement ;;
    'Recovering from a NOSPACE alarm') before_nospace; check=after_nospace ;;
    'Resetting the root password') before_reset; check=after_reset ;;
    'Restoring a backup') check=after_restore ;;
    'Scheduled backups') check=after_scheduled_backup ;;
    'Recovering from lost quorum') crash s2; crash s3; check=after_lost_quorum ;;
    'Changing the addresses of all members') before_move; check=after_move ;;
  esac
}

# Fails if a section was renamed, and so not checked.
finish() { section ''; [ $pending = 0 ]; }

before_upgrade() {
  server=dist/etcd.js
  # For the NOSPACE section: a small quota, and a compaction that takes as long as a large one.
  printf 'quota-backend-bytes: %d\ncompaction-batch-limit: 1\n' $QUOTA | tee -a s?.yml
  (
    set +x
    for ((i = 0; ; i++)); do
      if ETCDCTL_COMMAND_TIMEOUT=5s etcdctl put /written/$i x; then echo /written/$i >>acknowledged; fi
      [ ! -e upgraded ] || [ ! -e acknowledged ] || break
      sleep 0.5
    done
  ) &
  writer=$!
}

after_upgrade() {
  touch upgraded
  wait $writer
  etcdctl get --prefix /written/ --keys-only >stored
  [ -z "$(grep -vxFf stored acknowledged)" ]
}

after_replacement() {
  [ "$(etcdctl member list | grep -c ', started,.*, false$')" = 3 ]
  for n in 1 3; do ETCDCTL_ENDPOINTS=https://127.0.0.$n:2379 expect_value /app/greeting hello; done
}

before_nospace() {
  node --input-type=module -e "
    import { readFileSync as read } from 'node:fs';
    import { connect } from './dist/index.mjs';
    const tls = { ca: read('ca.crt'), cert: read('operator.crt'), key: read('operator.key') };
    const options = { tls, username: 'root', password: 'secret', timeoutMs: 60000 };
    const client = connect(process.env.ETCDCTL_ENDPOINTS.split(','), options);
    for (let i = 0; i < 1000; i++) await client.put('/filler', Buffer.alloc(8192));" 2>filled || true
  grep 'database space exceeded' filled
  etcdctl alarm list | grep NOSPACE
}

after_nospace() {
  [ -z "$(etcdctl alarm list)" ]
  sizes=($(etcdctl endpoint status -w json | grep -o '"dbSize":[0-9]*' | cut -d: -f2))
  [ ${#sizes[@]} = 3 ]
  for size in "${sizes[@]}"; do [ $size -lt $((QUOTA / 10)) ]; done
  etcdctl put /filler ''
}

before_reset() {
  echo forgotten | etcdctl user passwd root --interactive=false
  etcdctl user list 2>&1 | grep 'authentication failed'
  cp s1.yml original.yml
  NEW_PASSWORD=secret
}

after_reset() {
  cmp s1.yml original.yml
  for n in 1 2 3; do ETCDCTL_ENDPOINTS=https://127.0.0.$n:2379 expect_value /app/greeting hello; done
  ETCDCTL_USER=root:forgotten etcdctl user list 2>&1 | grep 'authentication failed'
}

# s3 returns with its old data, and with a higher term than the restored members have.
after_restore() {
  stop s3
  etcdctl put /app/state restored
  mv s3.etcd s3.restored
  mv s3.before s3.etcd
  : >s3.log
  start s3
  until_logged s3 'cluster ID mismatch'
  ETCDCTL_ENDPOINTS=https://127.0.0.1:2379 expect_value /app/state restored
  stop s3
  rm -r s3.etcd
  mv s3.restored s3.etcd
  start s3
  until etcdctl endpoint health; do sleep 1; done
  ETCDCTL_ENDPOINTS=https://127.0.0.3:2379 expect_value /app/state restored
}

after_scheduled_backup() { grep -q /app/greeting backups/*.db; }

# One of the lost members returns after all.
after_lost_quorum() {
  etcdctl put /app/state recovered
  start s3
  wait $(cat s3.pid) || true
  grep -q 'permanently removed' s3.log
  [ "$(etcdctl member list | wc -l)" = 2 ]
  ETCDCTL_ENDPOINTS=https://127.0.0.2:2379 expect_value /app/state recovered
}

# The step of the page that has no commands. 127.0.0.1 is the source address of connections on loopback.
before_move() {
  echo 'subjectAltName=IP:127.0.0.1,IP:127.0.0.11,IP:127.0.0.12,IP:127.0.0.13' >names
  for name in s1 s2 s3; do
    openssl x509 -req -in $name.csr -CA ca.crt -CAkey ca.key -days 365 -extfile names -out $name.crt
  done
}

after_move() {
  grep -q 'the cluster has other peer URLs for this member' s1.log
  [ "$(etcdctl member list | grep -c 'https://127.0.0.1[123]:2380, .*, false$')" = 3 ]
  ETCDCTL_ENDPOINTS=https://127.0.0.13:2379 expect_value /app/state recovered
}
