/** What must hold after an operator's step. It is judged by reading keys, never by their hashes. */

import { pairOf } from '../../../../src/client/kv/pairs.ts';
import { rangeRequest } from '../../../../src/client/kv/range.ts';
import type { Machine } from '../../../../src/kit/simulation/machine.ts';
import { LOCAL_CALLER } from '../../../../src/server/calls/access.ts';
import { PATIENCE_MS, type Site } from './site.ts';

export const SAYS_SO = /^members have different data/;
export const IS_ODD = /^this member's data is not its cluster's/;
/** What members say, here as in etcd, if a start or a promotion comes a moment too early. */
const TOO_EARLY =
  /^(bootstrap failed: )?(error validating peerURLs|incompatible with|rejecting promote)/;

/** A linearizable read of everything, or `null` if the member does not serve. */
export function read(site: Site, machine: Machine) {
  return site.call(machine, async ({ api, replica }) => {
    const all = rangeRequest({ prefix: '' }, {});
    const { header, kvs } = await api.services.kv.range(all, LOCAL_CALLER);
    const pairs = kvs.map((kv) => pairOf(kv));
    const members = replica.view().members.list();
    return {
      machine,
      clusterId: replica.clusterId,
      memberId: replica.memberId,
      peerUrls: members.flatMap(({ peerUrls }) => peerUrls),
      memberIds: members.map(({ id }) => id),
      keys: new Set<string>(pairs.map(({ key }) => key)),
      data: `${header?.revision}: ${pairs.map(({ key, modRevision }) => `${key}@${modRevision}`)}`,
    };
  });
}

export function saysSo(site: Site, { proc }: Machine): boolean {
  return site.complaints.some((one) => one.proc === proc && SAYS_SO.test(one.text));
}

/** No two members of one cluster serve different data, unless `mayDiffer` and one of them says so. */
export async function checkSameData(site: Site, mayDiffer: boolean): Promise<void> {
  const { isBusy } = site;
  site.isBusy = false;
  // A member that has just started is compared within seconds, and a write may be in flight.
  let problem = await difference(site, mayDiffer);
  if (problem !== null) {
    await site.until(8000);
    problem = await difference(site, mayDiffer);
  }
  site.isBusy = isBusy;
  if (problem !== null) throw new Error(problem);
}

async function difference(site: Site, mayDiffer: boolean): Promise<string | null> {
  const states = [];
  for (const machine of site.machines) states.push(await read(site, machine));
  const serving = states.filter((state) => state !== null);
  for (const a of serving) {
    for (const b of serving) {
      // After several mistakes, a host may run a member that was removed and has removed the others.
      const isListed = mayDiffer
        ? a.memberIds.includes(b.memberId)
        : a.peerUrls.includes(b.machine.peerUrl);
      const talk = a.clusterId === b.clusterId && isListed;
      if (!talk || a.data === b.data) continue;
      if (mayDiffer && (saysSo(site, a.machine) || saysSo(site, b.machine))) continue;
      return `${a.machine.name} and ${b.machine.name} serve different data\n${a.data}\n${b.data}`;
    }
  }
  return null;
}

/** Each of the members serves, and has every acknowledged write. */
export async function checkServing(site: Site, machines: readonly Machine[]): Promise<void> {
  const keys = [...site.acknowledged.keys()];
  const endMs = site.timeline.nowMs + PATIENCE_MS;
  for (const machine of machines) {
    let state = await read(site, machine);
    for (; state === null; state = await read(site, machine)) {
      if (site.timeline.nowMs > endMs) throw new Error(`${machine.name} does not serve`);
      await site.until(500);
    }
    const lost = keys.filter((key) => !state.keys.has(key));
    if (lost.length > 0) throw new Error(`${machine.name} lacks the acknowledged writes ${lost}`);
  }
}

export function checkNoAlarm(site: Site): void {
  const alarm = site.complaints.find(({ text }) => !TOO_EARLY.test(text));
  if (alarm !== undefined) throw new Error(`false alarm at ${alarm.machine.name}: ${alarm.text}`);
}
