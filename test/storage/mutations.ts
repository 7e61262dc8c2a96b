// Bugs of storage and repair that the simulator's seeds miss, each with the test that finds it.
import type { Patch } from '../support/patches.mjs';

interface Mutation {
  readonly patch: Patch;
  readonly file: string;
  readonly test: string;
  /** The start of the message of the assertion that has to fail. */
  readonly failure: string;
}

export const MUTATIONS: Readonly<Record<string, Mutation>> = {
  'a flush also resolves waiters that came after it began': {
    patch: { file: 'src/replica/durability.ts', from: 'splice(0, waiterCount)', to: 'splice(0)' },
    file: 'src/replica/durability.test.ts',
    test: 'does not resolve flush() with a flush that was already running',
    failure: 'the durable index after the second flush',
  },
  'a repair from a peer always counts as verified': {
    patch: {
      file: 'src/member/rebuild/from-peers.ts',
      from: 'isConfirmed && replayed.isVerified',
      to: 'true',
    },
    file: 'test/storage/diverged-peer.slow.test.ts',
    test: 'calls a snapshot unverified that no second member confirms',
    failure: 'unverified repairs: expected +0',
  },
  'the damaged backend is deleted before the new one is in place': {
    patch: {
      file: 'src/member/rebuild/rebuild.ts',
      from: 'await disk.syncDir(site.path);',
      to: "await disk.remove(snapDir + '/db'); await disk.syncDir(site.path);",
    },
    file: 'test/storage/exchange.test.ts',
    test: 'keeps the damaged backend up to the rename to db.next',
    failure: 'the files of the damaged backend',
  },
  "a donor's large value is checked by length only": {
    patch: {
      file: 'src/repair/gather.ts',
      from: 'isValueOf(wanted.pointer, value)',
      to: 'value.length === wanted.pointer.length',
    },
    file: 'test/storage/donors.test.ts',
    test: 'refuses a large value of the right length with other content',
    failure: 'values of a diverged donor',
  },
  "a donor's rows are checked by count only": {
    patch: {
      file: 'src/repair/lost-rows.ts',
      from: 'compareWith(digest, [...own, ...rows.map(shareOfRow)])',
      to: "own.length + rows.length === digest.count ? 'same' : 'other rows'",
    },
    file: 'test/storage/donors.test.ts',
    test: 'refuses the right number of small revisions with other content',
    failure: 'rows of a diverged donor',
  },
};
