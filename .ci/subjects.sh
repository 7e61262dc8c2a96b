# shellcheck shell=bash
# Says which stage of .ci/long runs a test file, and which files can affect a stage.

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
    test/patroni/restore.* | test/patroni/membership.* | test/patroni/withdrawn-rights.*) SUBJECT=dcs ;;
    test/patroni/check* | test/patroni/matrix* | test/patroni/settings.*) SUBJECT=lab-check ;;
    test/patroni/*) SUBJECT=lab ;;
    test/package/node-only.*) SUBJECT=project ;;
    test/package/*.slow.* | test/package/examples.* | test/package/new-projects.*) SUBJECT=install ;;
    test/package/matrix.* | test/package/platforms.* | test/package/reproducible.*) SUBJECT=install ;;
    test/package/*) SUBJECT=package ;;
    *) SUBJECT=project ;;
  esac
}

# affects STAGE FILE
# Safety: a file affects every stage unless it is listed here. test/project/ci-subjects.slow.test.ts
# compares the list with what the tests import and read.
affects() {
  case $2 in
    # Only the tests of .ci/run judge these, also as part of the packages.
    README.md | CHANGELOG.md | CONTRIBUTING.md | ARCHITECTURE.md | *.medium.test.ts) false ;;
    docs/internals/ci.md | docs/internals/changes.md) false ;;
    # These only order the stages, and list their results.
    .ci/long | .ci/passed.txt) false ;;
    .github/* | docs/decisions/* | bench/README.md | bench/results/*) [ "$1" = project ] ;;
    test/compat/README.md) [ "$1" = etcd-e2e ] ;;
    docs/*.md) [[ $1 =~ ^(dcs|cluster|simulation|kit|lab-check|package|install|project)$ ]] ;;
    *.md) [ "$1" = project ] ;;
    bench/*) [[ $1 =~ ^(speed|project)$ ]] ;;
    *.*.test.ts) subject_of "$2" && [ "$1" = "$SUBJECT" ] ;;
    *.test.ts) [ "$1" = project ] ;;
    # Only the command `lab` loads these, and the stages in the pattern never run it. `speed` depends
    # on how the bundle is split, and `storage` searches all sources for syncs.
    src/lab/*) [[ ! $1 =~ ^(cluster|simulation|power-cuts|clients|leaks|beside-etcd|etcd-e2e|kit)$ ]] ;;
    # The support files of these directories serve few stages. Every suite loads the table's reporter.
    test/server/scale/table.ts) true ;;
    test/cluster/operator/*) [ "$1" = beside-etcd ] ;;
    test/server/scale/*) [ "$1" = scale ] ;;
    test/server/leaks/*) [ "$1" = leaks ] ;;
    test/storage/power-cuts/*) [ "$1" = power-cuts ] ;;
    test/server/fuzz/* | test/server/clients/*) [[ $1 =~ ^(clients|speed|project)$ ]] ;;
    test/patroni/*) [[ $1 =~ ^(dcs|lab|lab-check|package|install|project)$ ]] ;;
    test/compat/etcd-e2e.sh) [ "$1" = etcd-e2e ] ;;
  esac
}
