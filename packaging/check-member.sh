# shellcheck shell=sh
# Succeeds if no member runs, or if the new program accepts its settings. Returns 3 if the service's
# main process is a wrapper, whose member cannot be checked.
check_member() {
  pid=$(systemctl show --property=MainPID --value etcd.service) || pid=0
  [ "$pid" != 0 ] || return 0
  /usr/bin/etcdutl check-config --pid "$pid" >/dev/null || {
    status=$?
    echo 'etcd: the member was not restarted, and still runs the former release.' >&2
    echo 'etcd: correct any error above, and then run: systemctl restart etcd' >&2
    return "$status"
  }
}
