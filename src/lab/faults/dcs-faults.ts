/** The faults that break etcd for Patroni. */

import { must } from '../../base/assert.ts';
import type { Fault } from '../../base/fault.ts';
import { type Lab, until, waitingFor } from '../cluster/lab.ts';
import type { DcsLink } from '../cluster/links.ts';
import { clusterVersionAt, openClient } from '../cluster/members.ts';
import { startIfDown, stopProgram } from '../cluster/programs.ts';
import { fillQuota, freeQuota, isQuotaFilled } from '../cluster/quota.ts';
import { endpointOf, labError } from '../config/directory.ts';
import type { Context, Injected } from './faults.ts';

/** If etcd does not respond on loopback within this time, a fault counts as blocking the link. */
export const HELD_MS = 300;
const EFFECT_MS_MAX = 60_000;

async function checkSilent(lab: Lab, hosts: readonly string[], ms: number): Promise<void> {
  const results = await Promise.all(
    hosts.map((host) => clusterVersionAt(lab, host, ms).then(Boolean, () => false)),
  );
  if (results.includes(true)) throw labError('the fault had no effect: etcd still responds');
}

/**
 * Injects a fault on the nodes' links to etcd. The returned `check` throws if etcd still responds
 * within `heldMs` over an affected link.
 */
export function onLinks(
  lab: Lab,
  nodes: readonly string[],
  inject: (link: DcsLink, node: string) => Fault | null,
  heldMs = HELD_MS,
): { targets: readonly string[]; check: () => Promise<void>; undo: () => void } {
  for (const node of nodes) {
    if (lab.links.dcsLinksOf(node).some(({ traffic }) => traffic.hits > 0)) continue;
    throw labError(`the fault would have no effect: ${node} does not use the lab's proxies`);
  }
  const faults = nodes.flatMap((node) =>
    lab.links.dcsLinksOf(node).map((link) => ({ host: link.host, fault: inject(link, node) })),
  );
  const hosts = faults.flatMap(({ host, fault }) => (fault ? host : []));
  return {
    targets: nodes,
    check: () => checkSilent(lab, hosts, heldMs),
    undo() {
      for (const { fault } of faults) fault?.clear();
    },
  };
}

export const leadsTo = (lab: Lab, { target }: DcsLink, member: string): boolean =>
  target.endsWith(`:${new URL(endpointOf(lab, member)).port}`);

const nodesOf = (lab: Lab, name: string): readonly string[] =>
  name === 'all' ? lab.nodes : [name];

export function cut({ lab }: Context, name: string): Injected {
  const text = `${name === 'all' ? 'every node' : name} is cut off from etcd`;
  return { text, ...onLinks(lab, nodesOf(lab, name), ({ proxy }) => proxy.cut()) };
}

export function blackHole({ lab }: Context, name: string): Injected {
  const nodes = nodesOf(lab, name);
  const text = `traffic between ${nodes.join(', ')} and etcd is dropped`;
  const held = onLinks(lab, nodes, ({ proxy }) => proxy.blackHole());
  const dropped = lab.sandbox?.drop((from, to) => nodes.includes(from) && lab.members.includes(to));
  return {
    ...held,
    text,
    undo() {
      dropped?.clear();
      held.undo();
    },
  };
}

export function hangDcs({ lab }: Context): Injected {
  const { members, processes } = lab;
  const running = members.filter((name) => processes.isActive(name));
  if (running.length === 0) throw labError('no etcd member is running');
  const resumes = running.map((name) => {
    const pid = must(processes.pidOf(name), 'it is running');
    // The process group is frozen too, since `--etcd` can name a script that starts the member.
    return processes.adopt(name, [pid, -pid], true);
  });
  const hosts = running.map((name) => new URL(endpointOf(lab, name)).host);
  return {
    text: `etcd hangs (froze ${running.join(', ')})`,
    targets: running,
    check: () => checkSilent(lab, hosts, HELD_MS),
    undo() {
      for (const resume of resumes) resume();
    },
  };
}

export function latency({ lab }: Context, duration: string, ms: number, name: string): Injected {
  const nodes = nodesOf(lab, name);
  const text = `round trips from ${nodes.join(', ')} to etcd take ${duration} longer`;
  const heldMs = Math.min(ms / 2, HELD_MS);
  return { text, ...onLinks(lab, nodes, ({ proxy }) => proxy.delay(ms / 2), heldMs) };
}

export async function loseQuorum({ lab }: Context): Promise<Injected> {
  const running = lab.members.filter((name) => lab.processes.has(name));
  const victims = lab.members.length === 1 ? running : running.slice(1);
  if (victims.length === 0) throw labError('etcd has already lost its quorum');
  await Promise.all(victims.map((name) => stopProgram(lab, name, 'SIGKILL')));
  return {
    text: `etcd has no quorum (killed ${victims.join(', ')})`,
    targets: victims,
    undo: () => startIfDown(lab, victims),
    isOver: () => victims.every((name) => lab.processes.has(name)),
  };
}

export async function fillQuotaFault({ lab, print }: Context): Promise<Injected> {
  await waitingFor(print, () => 'etcd to raise the NOSPACE alarm', fillQuota(lab));
  return {
    text: 'the quota of etcd is full (NOSPACE alarm)',
    targets: lab.members,
    async undo() {
      if (!isQuotaFilled(lab)) return;
      await freeQuota(lab);
      lab.timeline.action('deleted the filler, compacted, defragmented and cleared the alarm');
    },
    isOver: () => !isQuotaFilled(lab),
  };
}

/** Cuts a member off from its peers. If `node` is given, that node can reach only this member. */
export function cutMember({ lab, print }: Context, member: string, node?: string): Injected {
  if (lab.members.length === 1) throw labError(`${member} has no peers`);
  if (!lab.processes.has(member)) throw labError(`${member} is not running`);
  if (!lab.links.isProxied(member)) {
    throw labError('this fault needs the default peer URLs: use a new lab without --tls');
  }
  const endpoint = endpointOf(lab, member);
  const nodes = node === undefined ? [] : [node];
  const links = onLinks(lab, nodes, (link) =>
    leadsTo(lab, link, member) ? null : link.proxy.cut(),
  );
  const fault = lab.links.peers.isolate(member);
  return {
    text: `${member} is cut off from its peers${node ? `, and ${node} reaches only it` : ''}`,
    targets: [member, ...nodes],
    async check() {
      await links.check();
      await using client = openClient(lab);
      const call = { endpoint, signal: lab.end.signal };
      const obstacle = async (): Promise<string | null> => {
        const { leader } = await client.maintenance.status(endpoint, call);
        if (!/^0+$/.test(leader)) return 'it still has a leader';
        await client.count('/', { ...call, serializable: true });
        return null;
      };
      await until(lab, print, `${member} to serve stale reads`, obstacle, EFFECT_MS_MAX);
    },
    undo() {
      links.undo();
      fault.clear();
    },
  };
}
