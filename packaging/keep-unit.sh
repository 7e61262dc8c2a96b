# shellcheck shell=sh
# If the package is about to overwrite the unit of another etcd, keep a copy in /etc, which takes
# precedence. That unit names the member's settings and data, and without it the next start would
# serve an empty store.
copy=/etc/systemd/system/etcd.service

# Our own unit is recognized by its Documentation line.
is_own_unit() { grep -qs 'file:/usr/share/doc/etcd$' "$1"; }

for former in /usr/lib/systemd/system/etcd.service /lib/systemd/system/etcd.service; do
  if [ -f "$former" ] && [ ! -e "$copy" ] && ! is_own_unit "$former"; then
    install -D -m 0644 "$former" "$copy"
    # Optional settings that exist become required, because they may go with the old package.
    sed -n 's/^EnvironmentFile=-//p' "$former" | while read -r file; do
      [ ! -e "$file" ] || sed -i "s|^EnvironmentFile=-$file\$|EnvironmentFile=$file|" "$copy"
    done
    echo "etcd: the member keeps its data and its settings: its unit is now $copy."
  fi
done
