// Runs one scenario against three etcd members and three of this server, in turn on the same
// addresses. The responses must be identical.
import { beforeAll, describe, expect, it } from 'vitest';
import { type Address, freeAddresses, initialClusterOf } from '../support/member-flags.ts';
import { ProcessCluster } from '../support/process-cluster.ts';
import { findBinaries, olderThan } from './binaries.ts';
import { ADDRESSES, STORY } from './cluster-story.ts';
import { Transcript } from './cluster-transcript.ts';

const INITIAL_MEMBERS = 3;
const RECORD_MS_MAX = 600_000;
const { node, go, exact, ctls } = await findBinaries();
const ctl = ctls.find(({ version }) => !olderThan(version, 3, 7));

describe.runIf(exact && ctl !== undefined)('a cluster of three', () => {
  let ours: ReadonlyMap<string, readonly string[]>;
  let etcds: ReadonlyMap<string, readonly string[]>;

  beforeAll(async () => {
    const addresses = await freeAddresses(ADDRESSES);
    etcds = await record(go ?? [], addresses);
    ours = await record(node, addresses);
  }, RECORD_MS_MAX);

  for (const title of Object.keys(STORY)) {
    it(title, () => {
      expect(ours.get(title)).toEqual(etcds.get(title));
    });
  }
});

async function record(
  command: readonly string[],
  addresses: readonly Address[],
): Promise<ReadonlyMap<string, readonly string[]>> {
  const initialCluster = initialClusterOf(addresses.slice(0, INITIAL_MEMBERS));
  await using cluster = ProcessCluster.of(addresses, { initialCluster, command });
  // The scenario starts the others itself.
  const others = cluster.members.splice(INITIAL_MEMBERS);
  const transcript = new Transcript([...cluster.members, ...others], ctl?.path ?? '');
  try {
    await cluster.start();
    for (const [title, chapter] of Object.entries(STORY)) {
      transcript.chapter(title);
      await chapter(transcript);
    }
    return transcript.lines;
  } catch (error) {
    const last = [...transcript.lines.values()].at(-1) ?? [];
    throw new Error(`${String(error)}\nafter ${last.join('\n\n')}`, { cause: error });
  } finally {
    if (process.env['SHOW'] !== undefined) {
      for (const lines of transcript.lines.values()) console.log(lines.join('\n\n'));
    }
  }
}
