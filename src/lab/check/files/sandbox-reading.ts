/** Where the sandbox runs a setting, the run decides. This keeps the findings on what it does not. */

import { mappingAt, valueAt } from '../../config/directory.ts';
import { isLocal, type Layout } from '../../sandbox/layout.ts';
import { dcsKeyOf, etcdHostsOf } from './access.ts';
import { type ClusterFiles, parameterOf } from './cluster-files.ts';
import {
  CATCH_UP,
  EVERYTHING,
  FAILSAFE,
  FOLLOWING,
  onlyIf,
  type Reading,
  readingsOf,
} from './reading.ts';

const RUN =
  /^(scope|postgresql-address|pg_hba-(?!unknown).*|password|restapi-.*|login-tls|etcd-.*|rewind-role)$/;

/** The conditions among those that remain, because the sandbox had to assume something. */
function* assumedIn(
  { nodes, sources }: ClusterFiles,
  { etcd, machines }: Layout,
): Generator<string> {
  // The sandbox creates a new cluster, in which Patroni creates that role.
  if (sources.some(({ isDynamic }) => isDynamic)) yield 'rewind-role';
  const isWhole = etcd.entrances.filter((one) => !isLocal(one)).length >= 3;
  for (const [i, { settings }] of nodes.entries()) {
    if (!isWhole || (etcdHostsOf(settings).length < 3 && !machines[i]?.members.length))
      yield 'etcd-hosts';
    // The sandbox trusts its CA by default, and its v2 API has no users.
    const { cacert, username } = mappingAt(settings, dcsKeyOf(settings));
    if ((etcd.isTls && !cacert) || (etcd.hasV2 && username)) yield 'etcd-credentials';
    const has = (path: string): boolean => Boolean(valueAt(settings, path));
    if (!['restapi.cafile', 'ctl.cacert', 'ctl.insecure'].some(has)) yield 'restapi-tls';
    const logins = Object.values(mappingAt(settings, 'postgresql.authentication')).map(Object);
    if (logins.some((one) => /^verify/.test(one.sslmode) && !one.sslrootcert)) yield 'login-tls';
  }
}

export function readingsInSandbox(cluster: ClusterFiles, layout: Layout, allowCommands = false) {
  const [all, assumed] = [readingsOf(cluster, allowCommands), [...assumedIn(cluster, layout)]];
  // These show only while a certain node leads, and the failures promote only some.
  const isOfOneNode = ({ id, status }: Reading): boolean =>
    cluster.isPerNode && status === 'failed' && /^(restapi-|postgresql-address)/.test(id);
  const kept = all.filter(
    (one) => !RUN.test(one.id) || assumed.includes(one.id) || isOfOneNode(one),
  );
  const isByAddress = all.some(({ id }) => /^(pg_hba-(repl|pg_rew)|restapi-allowlist)/.test(id));
  if (layout.hasChosenAddresses && isByAddress) {
    const chosen = layout.machines.map(({ addresses }) => addresses[0]).join(', ');
    const hint = cluster.isPerNode
      ? 'give their addresses with --hosts'
      : 'give a file for each node';
    const text = `your access rules treat the real nodes as they treat ${chosen} (${hint})`;
    kept.push(onlyIf('addresses', { ...FOLLOWING, ...FAILSAFE }, text));
  }
  if (allowCommands && cluster.nodes.some((file) => parameterOf(file, 'restore_command'))) {
    kept.push(
      onlyIf('shared-archive', CATCH_UP, 'all nodes see the same archive, as in the sandbox'),
    );
  }
  const [first = [], ...others] = cluster.nodes
    .map(({ settings }) => etcdHostsOf(settings).map(({ name }) => layout.hosts.get(name) ?? name))
    .filter(({ length }) => length > 1);
  if (others.some((hosts) => !hosts.some((host) => first.includes(host)))) {
    const text = 'the different hosts of etcd in the files are one cluster, as in the sandbox';
    kept.push(onlyIf('one-etcd', EVERYTHING, text));
  }
  return kept;
}
