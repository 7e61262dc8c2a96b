# shellcheck shell=sh
[ -e /var/lib/etcd ] || install -d -o etcd -g etcd -m 0700 /var/lib/etcd
# The sample is for a new member of the packaged unit. A unit in /etc has its own settings.
[ -e /etc/etcd/etcd.conf.yml ] || [ -s /etc/systemd/system/etcd.service ] ||
  [ -e /etc/etcd/unrecognized-etcd.txt ] || {
  install -D -m 0644 /usr/share/etcd/etcd.conf.yml /etc/etcd/etcd.conf.yml
  echo 'etcd: edit /etc/etcd/etcd.conf.yml before the first start. /etc/default/etcd is not read.'
}
