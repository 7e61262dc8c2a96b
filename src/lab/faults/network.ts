/** The faults of the network between machines and between sites. Clients still reach every node. */

import { must } from '../../base/assert.ts';
import type { Fault } from '../../base/fault.ts';
import type { Rule } from '../../platform/peer-proxy.ts';
import { type Lab, machineOf } from '../cluster/lab.ts';
import type { DcsLink } from '../cluster/links.ts';
import { labError } from '../config/directory.ts';
import { isQuorum } from '../config/sites.ts';
import { HELD_MS, leadsTo, onLinks } from './dcs-faults.ts';
import type { Context, Injected } from './faults.ts';
import { checkProxied, checkStreams } from './replication.ts';

export const namesIn = (lab: Lab, site: string): readonly string[] =>
  must(lab.sites.get(site), 'the step names a site');

/** Applies `rule` to the traffic between peers, and `inject` to the matching links to etcd. */
function onNetwork(lab: Lab, rule: Rule, inject: (link: DcsLink) => Fault, heldMs?: number) {
  checkProxied(lab);
  const isHit = (from: string, to: string) => rule.matches({ from, to, isReplication: false });
  for (const member of lab.members) {
    if (lab.links.isProxied(member) || !lab.members.some((from) => isHit(from, member))) continue;
    throw labError('this fault needs the default peer URLs: use a new lab without --tls');
  }
  const nodes = lab.nodes.filter((node) => lab.members.some((member) => isHit(node, member)));
  const injectIfHit = (link: DcsLink, node: string): Fault | null =>
    isHit(node, lab.members.find((one) => leadsTo(lab, link, one)) ?? '') ? inject(link) : null;
  const dcs = onLinks(lab, nodes, injectIfHit, heldMs);
  const fault = lab.links.peers.add(rule);
  const dropped = rule.isHeld ? lab.sandbox?.drop(isHit) : undefined;
  return {
    async check(): Promise<void> {
      await dcs.check();
      await checkStreams(lab, rule);
    },
    undo(): void {
      dropped?.clear();
      dcs.undo();
      fault.clear();
    },
  };
}

/** Silently drops all traffic between `names` and the other nodes and members. */
export function partition(lab: Lab, names: readonly string[]) {
  const others = lab.members.filter((member) => !names.includes(member));
  const matches: Rule['matches'] = ({ from, to }) => {
    if (from !== undefined) return names.includes(from) !== names.includes(to);
    // The proxy cannot identify the caller of pg_rewind or of the REST calls in a leader race. A
    // node makes these calls only if it can use etcd, so it is on the side with etcd's quorum.
    return !isQuorum(names.includes(to) ? names : others, lab.members);
  };
  return onNetwork(lab, { matches, isHeld: true }, ({ proxy }) => proxy.blackHole());
}

export function isolate({ lab }: Context, node: string): Injected {
  const text = `${node} is cut off from etcd, the other nodes and replication`;
  const targets = machineOf(lab, node);
  return { text, targets, ...partition(lab, targets) };
}

export function cutSite({ lab }: Context, site: string): Injected {
  const targets = namesIn(lab, site);
  return { text: `${site} is cut off from the other sites`, targets, ...partition(lab, targets) };
}

export function siteLatency({ lab }: Context, time: string, ms: number): Injected {
  const matches: Rule['matches'] = ({ from, to }) =>
    from !== undefined &&
    lab.sites.values().some((names) => names.includes(from) !== names.includes(to));
  const rule = { matches, delayMs: ms / 2, requestDelayMs: ms / 2 };
  return {
    text: `round trips between sites take ${time} longer`,
    targets: [],
    ...onNetwork(lab, rule, ({ proxy }) => proxy.delay(ms / 2), Math.min(ms / 2, HELD_MS)),
  };
}
