# Built by scripts/package.mjs, which has put everything in place before.
Name: etcd
# The epoch ranks this package above every release of Go's etcd, which cannot read its data.
Epoch: 1
Version: #VERSION#
Release: #RELEASE#
Summary: etcd-compatible key-value store in TypeScript
License: Apache-2.0
Requires: #DEPENDS#
Requires(pre): shadow-utils
AutoReqProv: no
%global __os_install_post %{nil}
%global keep_running /run/systemd/system/etcd.service.d/keep-running.conf
%global debug_package %{nil}
%global _build_id_links none
# The default level of gzip takes several times as long for the large executable.
%global _binary_payload w6.gzdio

%description
A member of an etcd cluster: the programs etcd, etcdctl and etcdutl, a unit and a
sample configuration. It speaks etcd's client and peer protocols.

%pre
#USER#
#KEEP_UNIT#
#OTHER_ETCD#
exit 0

%post
#INSTALL_SAMPLE#
#CHECK_MEMBER#
if [ -d /run/systemd/system ]; then
  if ! check_member; then
    # The script of the former package restarts the member next, unless systemd refuses that.
    mkdir -p /run/systemd/system/etcd.service.d
    printf '[Unit]\nRefuseManualStop=yes\n' >%{keep_running}
  elif [ -e /etc/systemd/system/etcd.service ] && systemctl --quiet is-active etcd.service; then
    echo 'etcd: to run this release, restart one member at a time: systemctl restart etcd'
  fi
  systemctl daemon-reload
fi
exit 0

%posttrans
if [ -e %{keep_running} ]; then
  rm %{keep_running}
  systemctl daemon-reload
fi
exit 0

%preun
# rpm removes a link to another disk as if it were an empty directory, so a copy is kept.
[ ! -L /var/lib/etcd ] || cp -PT /var/lib/etcd /var/lib/etcd.rpmlink
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
  systemctl --no-reload disable --now etcd.service
fi
exit 0

%postun
[ ! -L /var/lib/etcd.rpmlink ] || mv -T /var/lib/etcd.rpmlink /var/lib/etcd
# rpm has removed the directory if it was empty, but the unit of an earlier release needs it.
[ -e /var/lib/etcd ] || install -d -o etcd -g etcd -m 0700 /var/lib/etcd
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
  # An upgrade restarts a member of the packaged unit. A unit in /etc is usually that of a deployment
  # tool, which upgrades all hosts at once, and RPM has no policy by which it could forbid a restart.
  [ "$1" = 0 ] || [ -e /etc/systemd/system/etcd.service ] || systemctl try-restart etcd.service
fi
exit 0

%files
%defattr(-,root,root)
/usr/bin/*
#SCRIPTS#
/usr/lib/systemd/system/etcd.service
/usr/lib/systemd/system/etcd.service.d
/usr/share/doc/etcd
/usr/share/etcd
/usr/share/man/man1/*
# The settings of another package named etcd, which rpm would otherwise rename or delete when this
# one replaces it.
%ghost %config(noreplace) %attr(0644,root,root) /etc/etcd/etcd.conf
%ghost %config(noreplace) %attr(0644,root,root) /etc/etcd/etcd.conf.yml
%ghost %config(noreplace) %attr(0644,root,root) /etc/sysconfig/etcd
%ghost %config(noreplace) %attr(0644,root,root) /etc/default/etcd
# The working directory of that package's unit, which rpm would remove if it is empty or a link.
%ghost %dir %verify(not mode user group) %attr(0700,root,root) /var/lib/etcd
