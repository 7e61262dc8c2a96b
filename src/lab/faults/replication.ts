/** Makes replication lag, and generates write load so that the lag also grows in bytes. */

import type { Rule } from '../../platform/peer-proxy.ts';
import { type Lab, until } from '../cluster/lab.ts';
import { labError, loginOf, nodeNamed } from '../config/directory.ts';
import { Connection, isOfServer } from '../observe/sql.ts';
import type { Context, Injected } from './faults.ts';

const LOAD_EVERY_MS = 200;
/** Limit: the most WAL that `load` writes, since slots keep it on disk while a standby lags. */
const LOAD_BYTES_MAX = 1024 ** 3;
/** An allowance for the header of each WAL record. */
const RECORD_BYTES = 64;
const EFFECT_MS_MAX = 30_000;

export function checkProxied({ nodes, links }: Lab): void {
  const direct = nodes.find((name) => !links.isProxied(name));
  if (direct === undefined) return;
  throw labError(`this fault needs loopback addresses and no TLS for REST in ${direct}.yml`);
}

/** Counts the replication streams that `rule` affects. Throws if a stream bypasses the fault. */
export async function checkStreams(lab: Lab, rule: Rule): Promise<number> {
  const { probes, links, nodes } = lab;
  let count = 0;
  for (const to of [...probes.nodesThatAre('primary'), ...probes.nodesThatAre('replica')]) {
    const streams = await probes
      .query<{ name: string; port: number }>(
        to,
        'select application_name as name, client_port as port from pg_stat_replication',
      )
      .catch((error: unknown) => {
        // A standby that is restarting sends no WAL.
        if (probes.roleOf(to) !== 'primary' && isOfServer(error)) return [];
        throw error;
      });
    for (const { name, port } of streams) {
      const from = nodeNamed(lab, name);
      if (!nodes.includes(from) || !rule.matches({ from, to, isReplication: true })) continue;
      const route = links.peers.routeAt(to, port);
      if (route === undefined || !rule.matches(route)) {
        throw labError(`the fault had no effect: ${from} still replicates from ${to}`);
      }
      count++;
    }
  }
  return count;
}

/** Holds, delays or throttles the WAL that the node sends or receives. */
export function slowReplication(
  { lab }: Context,
  node: string,
  how: string,
  shape: Omit<Rule, 'matches'>,
): Injected {
  checkProxied(lab);
  const rule: Rule = {
    ...shape,
    matches: ({ from, to, isReplication }) => isReplication && ['all', from, to].includes(node),
  };
  const fault = lab.links.peers.add(rule);
  return {
    text: `the replication of ${node === 'all' ? 'every node' : node} is ${how}`,
    targets: node === 'all' ? lab.nodes : [node],
    async check() {
      if ((await checkStreams(lab, rule)) > 0) return;
      throw labError(`the fault had no effect: there is no replication from or to ${node}`);
    },
    undo: () => fault.clear(),
  };
}

/** Commits WAL records on every primary. They are logical messages, so no table grows. */
export function load({ lab, print }: Context, rate: number, bytes: number): Injected {
  const text = `select count(pg_logical_emit_message(true, 'etcd-node lab', repeat('x', $1)))
    from generate_series(1, $2)`;
  const writers = lab.nodes.map((node) => {
    return { node, connection: new Connection(loginOf(lab, node)), isBusy: false, due: 0 };
  });
  const startMs = performance.now();
  let sentBytes = 0;
  let committed = 0;
  let problem: string | null = 'no commit has returned';
  const write = async (writer: (typeof writers)[number]): Promise<void> => {
    // After a slow commit, the writer catches up on at most one second's writes.
    writer.due = Math.min(writer.due + (rate * LOAD_EVERY_MS) / 1000, rate);
    const count = Math.floor(writer.due);
    if (writer.isBusy || count === 0 || lab.probes.roleOf(writer.node) !== 'primary') return;
    writer.due -= count;
    writer.isBusy = true;
    sentBytes += count * (bytes + RECORD_BYTES);
    problem = await writer.connection.query(text, [bytes, count]).then(
      () => null,
      ({ message }: Error) => message,
    );
    if (problem === null) committed += count;
    writer.isBusy = false;
  };
  const timer = setInterval(() => {
    if (sentBytes < LOAD_BYTES_MAX) return void writers.map(write);
    lab.timeline.action('the load has stopped at its limit of 1 GiB');
    undo();
  }, LOAD_EVERY_MS);
  function undo(): void {
    clearInterval(timer);
    lab.end.signal.removeEventListener('abort', undo);
    for (const { connection } of writers) connection.close();
  }
  lab.end.signal.addEventListener('abort', undo);
  return {
    text: `a load of ${rate} writes of ${bytes} bytes a second`,
    targets: [],
    check: () => until(lab, print, 'the load to begin', () => problem, EFFECT_MS_MAX),
    undo() {
      undo();
      const achieved = Math.floor((1000 * committed) / (performance.now() - startMs));
      lab.timeline.action(`the load achieved ${achieved} of ${rate} writes a second`);
    },
    isOver: () => sentBytes >= LOAD_BYTES_MAX,
  };
}
