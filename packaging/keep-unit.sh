# shellcheck shell=sh
# If the package is about to overwrite the unit of another etcd, keep a copy in /etc, which takes
# precedence. That unit names the member's settings and data, and without it the next start would
# serve an empty store. Our own unit is recognized by its Documentation line.
copy=/etc/systemd/system/etcd.service
for former in /usr/lib/systemd/system/etcd.service /lib/systemd/system/etcd.service; do
  if [ -f "$former" ] && [ ! -e "$copy" ] && ! grep -q 'file:/usr/share/doc/etcd$' "$former"; then
    install -D -m 0644 "$former" "$copy"
    echo "etcd: the member keeps its data and its settings: its unit is now $copy."
  fi
done
