# shellcheck shell=bash
# The stages of .ci/long, for .ci/stage. Each has one subject, and consists of steps.

PATRONI_VERSION=5.0.0
PYTHON_VERSION=3.15
CURRENT_PATRONI=$CACHE/etcd-node-patroni-$PATRONI_VERSION-python-$PYTHON_VERSION/bin
KUBERNETES_VERSION=1.34.3
KUBERNETES=$CACHE/etcd-node-kubernetes-$KUBERNETES_VERSION
ACTIONLINT_VERSION=1.7.12
ACTIONLINT=$CACHE/etcd-node-actionlint-$ACTIONLINT_VERSION
PATH=$PATH:$KUBERNETES/bin:$ACTIONLINT/bin

LONG_PACKAGES=(
  debootstrap lintian systemd-container e2fsprogs mount xfsprogs
  catatonit default-jre-headless easy-rsa golang-cfssl golang-etcd-server-dev golang-go
  libatomic1-arm64-cross libstdc++6-arm64-cross ntfs-3g podman python3-pip qemu-user runc
  user-mode-linux wrk
)

# From 3.13 on, Python verifies certificates strictly. Debian's Python and Patroni are older.
# The user postgres must be able to run this Python, which rules out one in the home of root.
install_current_patroni() {
  local python=$CACHE/etcd-node-python-$PYTHON_VERSION
  [ -x "$python/bin/python" ] ||
    download micromamba create -qy -p "$python" -c conda-forge "python=$PYTHON_VERSION"
  "$python/bin/python" -m venv "${CURRENT_PATRONI%/*}"
  download "$CURRENT_PATRONI/pip" install -q "patroni[etcd3,psycopg2-binary]==$PATRONI_VERSION"
  "$CURRENT_PATRONI/python" -c 'import ssl, urllib3
assert urllib3.util.create_urllib3_context().verify_flags & ssl.VERIFY_X509_STRICT'
}

on_current_patroni() {
  "$CURRENT_PATRONI/patroni" --version
  PATH=$CURRENT_PATRONI:$PATH PATRONI=$CURRENT_PATRONI/patroni \
    PATRONI_CMD=$CURRENT_PATRONI/patroni PATRONICTL_CMD=$CURRENT_PATRONI/patronictl "$@"
}

# subject_of FILE: sets SUBJECT to the stage that runs the long tests of that file.
subject_of() {
  case $1 in
    test/server/scale/* | test/server/logins.* | test/ui/*) SUBJECT=scale ;;
    test/cluster/outage.*) SUBJECT=speed ;;
    test/cluster/sim/* | test/cluster/raft/* | src/client/*) SUBJECT=simulation ;;
    test/cluster/operator/*) SUBJECT=beside-etcd ;;
    *.cluster.test.ts | test/cluster/*) SUBJECT=cluster ;;
    test/storage/power-cuts/*) SUBJECT=power-cuts ;;
    test/storage/*) SUBJECT=storage ;;
    test/server/leaks/*) SUBJECT=leaks ;;
    test/server/*) SUBJECT=clients ;;
    test/compat/* | test/cli/*) SUBJECT=beside-etcd ;;
    test/kit/*) SUBJECT=kit ;;
    test/patroni/slow-disks.* | test/patroni/absent-member.* | test/patroni/learner.* | test/patroni/lost-token.*) SUBJECT=dcs ;;
    test/patroni/restore.* | test/patroni/membership.*) SUBJECT=dcs ;;
    # This test needs Patroni 5, so dcs names it in a step of its own.
    test/patroni/withdrawn-rights.*) SUBJECT= ;;
    test/patroni/check* | test/patroni/matrix* | test/patroni/settings.*) SUBJECT=lab-check ;;
    test/patroni/*) SUBJECT=lab ;;
    test/package/node-only.*) SUBJECT=project ;;
    test/package/*.slow.* | test/package/examples.* | test/package/new-projects.*) SUBJECT=install ;;
    test/package/matrix.* | test/package/platforms.* | test/package/reproducible.*) SUBJECT=install ;;
    test/package/*) SUBJECT=package ;;
    *) SUBJECT=project ;;
  esac
}

# own_tests SUITE [ARGUMENT...]: runs this stage's files of the long suite, or its tests of another
# suite that are tagged ci-long. It leaves out those of the benchmarks, which need other settings.
own_tests() {
  local file files=()
  for file in $(git ls-files -co --exclude-standard "*.$1.test.ts" ':!bench/*.long.test.ts'); do
    subject_of "$file"
    [ "$SUBJECT" = "$STAGE" ] || continue
    if [ "$1" = long ] || grep -qF ci-long "$file"; then files+=("$file"); fi
  done
  [ ${#files[@]} -gt 0 ] || { echo "$STAGE has no tests in the $1 suite" >&2; return 2; }
  case $1 in
    long) suite long "${files[@]}" "${@:2}" ;;
    *) only ci-long suite "$1" "${files[@]}" --maxWorkers 1 ;;
  esac
}

stage_tools() {
  install_packages "${PACKAGES[@]}" "${LONG_PACKAGES[@]}"
  stage_references
  install_current_patroni
  command -v actionlint ||
    download micromamba create -qy -p "$ACTIONLINT" -c conda-forge "actionlint=$ACTIONLINT_VERSION"
  { command -v kube-apiserver && command -v kubeadm; } ||
    download micromamba create -qy -p "$KUBERNETES" -c conda-forge "kubernetes-server=$KUBERNETES_VERSION"
  download node --input-type=module -e "
    import { benchmarkTool, etcdOfVersion, OLDER_VERSIONS } from './test/support/go-programs.mjs';
    for (const version of OLDER_VERSIONS) console.log(await etcdOfVersion(version));
    console.log(await benchmarkTool());"
}

# The README's second command installs again while the server of the first one runs.
stage_build() {
  download npm ci
  beside_server download npm ci
}

stage_cluster() {
  together 'only none cluster_suite --shard '{1,2,3}/3
  step tagged ci-long cluster
  step own_tests long
}

stage_simulation() {
  step own_tests slow
  step own_tests long
}

stage_storage() {
  step own_tests slow
  step own_tests long
}

stage_power-cuts() { together CUT_FILE_SYSTEM={ext4,xfs}' own_tests long'; }

stage_clients() {
  step own_tests long
  step offline fuzz
}

# In three seconds a target runs only a few of its attacks, so the slow ones are named one by one.
fuzz() {
  local IFS=, targets=(
    http2 floods http1/{requests,gateway,webSockets,slowRequests} hostile connections
    handshakes/{tlsInside,slowHandshakes} peers
  )
  node test/server/fuzz/run.mjs --seeds 1 --seconds 3 --targets "${targets[*]}"
  # These seeds open 300 connections, for tiny chunks and for pipelined requests. Seed 1 opens ten.
  node test/server/fuzz/run.mjs --seeds 3-5 --seconds 3 --targets bursts
}

stage_leaks() { offline own_tests long; }

stage_scale() { own_tests long; }

stage_speed() {
  step node bench/main.mjs --guard
  # A round of this row takes three minutes.
  step node bench/main.mjs --guard --rows idle-tls --rounds 2
  step offline node bench/main.mjs --rows slow,stall,hung --rounds 3 --parallel 8 --counts-only
  step own_tests long
}

stage_beside-etcd() {
  step own_tests slow
  step own_tests long
}

stage_etcd-e2e() {
  together 'test/compat/etcd-e2e.sh '{server,etcdctl}
  step test/compat/etcd-e2e.sh server BelowLimit
}

stage_kit() {
  step own_tests slow
  step own_tests long
  step envtest
}

envtest() {
  local apiserver
  apiserver=$(command -v kube-apiserver)
  export CGO_ENABLED=0 KUBEBUILDER_ASSETS=${apiserver%/*}
  download go -C examples/envtest list -deps -test >/dev/null
  node dist/etcd.js run --control -- go -C examples/envtest test -count=1 -vet=off -v
}

stage_dcs() {
  step test/patroni/secure-cluster.sh
  step test/patroni/lost-host.sh
  step test/patroni/lost-disks.sh
  step env DCS_SECTION=etcd ETCD_EXTRA=--enable-v2 test/patroni/run-all.sh
  step on_current_patroni test/patroni/cert-auth.sh
  step own_tests long
  step on_current_patroni suite long test/patroni/{learner,restore,membership,withdrawn-rights}.long.test.ts
}

stage_lab() {
  together 'own_tests long --shard '{1,2}/2 'on_current_patroni node test/patroni/scenarios.mjs --runs 1 --parallel 1'
  together 'own_tests slow' 'on_current_patroni suite slow test/patroni/lab.slow.test.ts'
}

stage_lab-check() {
  # The tests that do not read PATRONI run Debian's.
  PATRONI=$CURRENT_PATRONI/patroni own_tests long
}

stage_install() {
  step own_tests slow
  step own_tests long
}

# Seven test files install the same packages.
stage_package() {
  export TEST_PACKAGES=$PWD/node_modules/.cache/packages
  step rm -rf "$TEST_PACKAGES"
  step node scripts/package.mjs --out "$TEST_PACKAGES"
  PATRONI=$CURRENT_PATRONI/patroni step own_tests long
}

stage_project() {
  step actionlint .github/workflows/*.yml
  step own_tests long
  # .ci/run runs the unit suite only on the oldest Node.
  step suite unit
  step newest_node
  use_shipped_settings
  step suite long bench/
  use_archive
  step own_tests slow
}

# The other stages and .ci/run cover the pinned Node.
newest_node() {
  local pinned
  pinned=$(node --version)
  use_node newest
  [ "$(node --version)" != "$pinned" ] || { echo 'The newest Node is the pinned one.' && return; }
  suite unit
  suite slow test/storage/kill9.slow.test.ts test/storage/disk-full.slow.test.ts
}
