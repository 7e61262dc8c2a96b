/** Rows that time a new member, from its start to being a voter. */

import { errors } from '../src/base/errors.ts';
import { unaryMethods } from '../src/client/rpc.ts';
import { freeAddress } from '../test/support/member-flags.ts';
import type { Member, Place } from './cluster.ts';
import { fill } from './light-loads.ts';
import { until } from './processes.ts';
import { check, grouped, type Row, scaled } from './row.ts';

const KEYS = 100_000;
const VALUE_BYTES = 100;
/** The interval of the script's attempts to promote, and of the checks for the result. */
const POLL_MS = 10;
const JOIN_MS_MAX = 120_000;
const PLACE: Place = { address: '127.0.0.1', pollMs: POLL_MS, within: (command) => command };

/**
 * etcd-node joins two members of its kind with `--ext-join`. For etcd, the script adds a learner,
 * starts it and retries the promotion, over an open connection and so without etcdctl's startup.
 */
function joinRow(name: string, isCompacted: boolean): Row {
  return {
    name,
    group: 'operations',
    title: (scale) =>
      `a third member for ${grouped(scaled(KEYS, scale))} keys of ${VALUE_BYTES} B, ${isCompacted ? 'from a snapshot' : 'all still in the log'}`,
    lines: [
      { figure: 'voterMs', what: 'start to voter, ms', goal: 1 },
      { figure: 'writeMs', what: 'start to its first write, ms' },
    ],
    async measure({ cluster, side, scale }) {
      // The strict check would only make each round wait until its cluster is five seconds old.
      const flags = ['--strict-reconfig-check=false'];
      if (isCompacted) flags.push('--snapshot-count=5', '--snapshot-catchup-entries=1');
      const leader = await cluster.start(2, flags);
      await fill(leader, scaled(KEYS, scale), VALUE_BYTES);
      const { connection } = leader;
      const list = async () => (await connection.call(unaryMethods.memberList, {})).members;
      const address = await freeAddress('new');
      const { url, peerUrl } = address;
      const entries = (await list()).map(({ name, peerUrls }) => `${name}=${peerUrls[0]}`);
      const isManual = side.isGo === true;
      const how = isManual
        ? [`--initial-cluster=${entries},new=${peerUrl}`, '--initial-cluster-state=existing']
        : [`--ext-join=${cluster.members.map((member) => member.url)}`];
      const joiner = cluster.add(address, PLACE, how);

      const fromMs = performance.now();
      const request = { peerUrls: [peerUrl], isLearner: true };
      const added = isManual ? await connection.call(unaryMethods.memberAdd, request) : null;
      const isVoter = async (): Promise<boolean> => {
        if (added?.member) {
          await connection
            .call(unaryMethods.memberPromote, { id: added.member.id })
            .catch(tooEarly);
        }
        return (await list()).filter(({ isLearner }) => !isLearner).length === 3;
      };
      const sinceStart = (): number => performance.now() - fromMs;
      const [writeMs, voterMs] = await Promise.all([
        joiner.start(side).then(sinceStart),
        until('three voters', isVoter, { msMax: JOIN_MS_MAX, pollMs: POLL_MS }).then(sinceStart),
      ]);

      const { revision } = await joiner.state();
      const hashOf = async (member: Member): Promise<number> =>
        (await member.connection.call(unaryMethods.hashKV, { revision })).hash;
      check("the new member's HashKV", await hashOf(joiner), await hashOf(leader));
      const metrics = await (await fetch(`${url}/metrics`)).text();
      const hasSnapshot = /^etcd_network_snapshot_receive_success\{.*\} [1-9]/m.test(metrics);
      if (isCompacted) check('whether it received a snapshot', hasSnapshot, true);
      return { voterMs, writeMs };
    },
  };
}

function tooEarly(error: unknown): void {
  if (!String(error).includes(errors.learnerNotReady.message)) throw error;
}

export const JOIN: readonly Row[] = [joinRow('join-snapshot', true), joinRow('join-log', false)];
