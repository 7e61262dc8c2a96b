/** Direct access to the lab's etcd members, with the certificates of its first node. */

import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { MIN_CLUSTER_VERSION } from '../../base/version.ts';
import { connect, type EtcdClient } from '../../client/client.ts';
import { configOf, type Directory, dcsOf, endpointOf } from '../config/directory.ts';
import { getJson } from './http.ts';
import { type Lab, type Print, until } from './lab.ts';

const REQUEST_MS_MAX = 5000;
const CALL_MS_MAX = 30_000;

export const endpoints = (lab: Directory): string[] =>
  lab.members.map((member) => endpointOf(lab, member));

function tlsOptions(lab: Directory) {
  const { cacert, cert, key } = configOf(lab, 'pg1')[dcsOf(lab, 'pg1')] ?? {};
  const read = (path?: string) => (path ? readFileSync(resolve(lab.folder, path)) : undefined);
  return cacert ? { ca: read(cacert), cert: read(cert), key: read(key) } : undefined;
}

export function openClient(lab: Directory): EtcdClient {
  return connect(endpoints(lab), { tls: tlsOptions(lab), timeoutMs: CALL_MS_MAX });
}

export function hasQuorum({ members, processes }: Lab): boolean {
  return members.filter((name) => processes.has(name)).length > members.length / 2;
}

/**
 * Waits until the etcd members have decided their cluster version. With `use_proxies`, a Patroni
 * that starts earlier exits if there is no version yet, or picks an obsolete API prefix if it sees
 * the provisional version.
 */
export async function untilVersionIsDecided(
  lab: Lab,
  print: Print,
  members = lab.members,
): Promise<void> {
  for (const member of members) {
    await until(lab, print, `${member} to be ready`, () => whyNotReady(lab, member));
  }
}

export const whyNotReady = (lab: Lab, member: string): Promise<string | null> =>
  whyNotReadyAt(lab, new URL(endpointOf(lab, member)).host);

export async function whyNotReadyAt(lab: Lab, host: string): Promise<string | null> {
  const version = await clusterVersionAt(lab, host, REQUEST_MS_MAX);
  const isDecided = /^\d/.test(version) && version !== MIN_CLUSTER_VERSION;
  return isDecided ? null : `its cluster version is ${version}`;
}

export async function clusterVersionAt(lab: Lab, host: string, ms: number): Promise<string> {
  const url = `${new URL(endpointOf(lab, 'etcd1')).protocol}//${host}/version`;
  const body = await getJson<{ etcdcluster: string }>(url, tlsOptions(lab), ms, lab.end.signal);
  return body.etcdcluster;
}
