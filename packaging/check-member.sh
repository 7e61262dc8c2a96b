# shellcheck shell=sh
# Succeeds if no member runs, or if the new program accepts its settings. Returns 3 if the service's
# main process is a wrapper, whose member cannot be checked.
check_member() {
  pid=$(systemctl show --property=MainPID --value etcd.service) || pid=0
  [ "$pid" != 0 ] || return 0
  # The etcdutl of Go may be earlier on the PATH.
  PATH=/usr/bin:$PATH etcdutl check-conf --pid "$pid" >/dev/null || {
    status=$?
    echo 'etcd: the member was not restarted, and still runs the former release.' >&2
    echo 'etcd: correct any error above, and then run: systemctl restart etcd' >&2
    return "$status"
  }
}
