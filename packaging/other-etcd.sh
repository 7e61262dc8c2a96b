# shellcheck shell=sh
# Where another etcd was installed, the sample configuration would serve an empty store. Unless the
# member is recognized, a notice is left, and the packaged unit does not start while it exists.
notice=/etc/etcd/unrecognized-etcd.txt

# Prints the programs, settings and data that an etcd has left on this host.
list_traces() {
  for path in /usr/bin/etcd /usr/local/bin/etcd /etc/init.d/etcd /etc/default/etcd \
    /etc/sysconfig/etcd /etc/etcd/*.conf* /etc/etcd/*.y*ml /var/lib/etcd/member \
    /var/lib/etcd/*/member "${postrm-}"; do
    if [ -e "$path" ] && [ "$path" != /etc/etcd/etcd.conf.yml ]; then echo "  $path"; fi
  done
}

# Whether the packaged unit would start on existing data. Only our database is a directory.
has_configured_member() {
  if [ -e /etc/etcd/etcd.conf.yml ]; then
    [ -d "$(tr -d "\"'" </etc/etcd/etcd.conf.yml | sed -n 's/^data-dir: *\([^ ]*\).*/\1/p')/member" ]
  else
    [ -d /var/lib/etcd/default.etcd/member/snap/db ]
  fi
}

traces=$(list_traces)
# An upgrade of this package replaces no other etcd.
if is_own_unit /usr/lib/systemd/system/etcd.service; then traces=; fi

# A masked unit is empty.
if [ -s /etc/systemd/system/etcd.service ] || has_configured_member; then
  rm -f "$notice"
elif [ -n "$traces" ]; then
  mkdir -p /etc/etcd
  cat >"$notice" <<END
The service will not start, because it could serve an empty store. Another etcd was
installed here, and this package cannot tell how its member was run. It found:
$traces
Put that member's name, data-dir and URLs into /etc/etcd/etcd.conf.yml. For a new,
empty member, copy /usr/share/etcd/etcd.conf.yml there. Then delete
$notice, unmask the service if it is masked, and start it.
END
fi
if [ -e "$notice" ]; then sed 's/^/etcd: /' "$notice"; fi
if [ -n "$traces" ]; then
  echo 'etcd: once the last member of etcd 3.4 or 3.5 is replaced, going back to that release'
  echo 'etcd: takes a snapshot restore. Read /usr/share/doc/etcd/operating/migrating.md before you start this one.'
fi
