/** The seeds that CI runs. Even seeds are election storms. */

export const CI_SEEDS = { first: 1, last: 260 } as const;

/** The seeds of the liveness mode. Only about one in fifty finds its rarest planted bug. */
export const LIVENESS_SEEDS = { first: 1, last: 100 } as const;

/**
 * The seeds of the aimed mode. Any change of the server's timing changes what a seed does, so CI
 * continues past `last`, up to `limit`, until it has found every rare state and planted bug.
 */
export const AIMED_SEEDS = { first: 1, last: 40, limit: 200 } as const;

/** The seeds of the mode that empties disks. Every third seed uses `--ext-join`. */
export const EMPTIED_SEEDS = { first: 1, last: 14 } as const;

/** The seeds of the operated mode. Each 40 have every mistake with every way to start. */
export const OPERATED_SEEDS = { first: 1, last: 120 } as const;

export const MODES = {
  random: { ...CI_SEEDS, options: {} },
  liveness: { ...LIVENESS_SEEDS, options: { isLiveness: true } },
  aimed: { ...AIMED_SEEDS, options: { isAimed: true } },
  emptied: { ...EMPTIED_SEEDS, options: { isEmptied: true } },
  operated: { ...OPERATED_SEEDS, options: { isOperated: true } },
} as const;

export interface Expected {
  readonly mode: keyof typeof MODES;
  /** Tried first, to save time. If it misses the bug, the other seeds of its mode or aim follow. */
  readonly seed: number;
  readonly failure: RegExp;
}

const STUCK = /^the healed cluster does not converge: there is no leader/;
const DIFFERENT_MEMBERS = /^entry \d+ did "\d+ confChange .* on another/m;
const COMMIT_BEYOND_LOG = /^wal: .* is corrupt .* commit \d+ is beyond the last entry/m;
/** Members apply different entries at one index, or a leader lacks a committed one. */
const LOST_WRITE =
  /^((revision \d+ is|entry \d+ did) .* on another|a new leader has all|an index and a term name)/m;
const EARLY = /^lease \d+ expired after/m;

/** The planted bugs that the slow suite checks, with the failure that each must cause. */
export const CI_MUTATIONS: Readonly<Record<string, Expected>> = {
  'a silent initial member outlasts each attempt to publish': {
    mode: 'liveness',
    seed: 4,
    failure: /^no quorum serves after first start/,
  },
  'a failed snapshot leaves its receiver inactive': {
    mode: 'liveness',
    seed: 68,
    failure: /^no quorum serves after damaged leader/,
  },
  'a member replaces damaged values only once it serves': {
    mode: 'liveness',
    seed: 25,
    failure: /^no quorum serves after damaged leader/,
  },
  'a leader steps down after any slow sync': {
    mode: 'liveness',
    seed: 2,
    failure:
      /^(no quorum serves after slow disks|syncs of \d+ ms on all members cause an election)/,
  },
  'a candidate gives up while votes are being synced': {
    mode: 'liveness',
    seed: 7,
    failure: /^no quorum serves after slow disks/,
  },
  'a leader with a hung disk stays in office': {
    mode: 'liveness',
    seed: 28,
    failure: /^no quorum serves/,
  },
  'a leader renews leases until its quorum check fails': {
    mode: 'aimed',
    seed: 24,
    failure: EARLY,
  },
  'a cancelled write is proposed once there is a leader': {
    mode: 'liveness',
    seed: 3,
    failure: /^a cancelled write was proposed later/,
  },
  'a proposal that its leader may pass on is proposed again': {
    mode: 'random',
    seed: 39,
    failure: /^once:/m,
  },
  'a leader appends a proposal of an earlier term': {
    mode: 'random',
    seed: 7,
    failure: /^once:/m,
  },
  'a joint change cuts off the voters that it removes': { mode: 'aimed', seed: 2, failure: STUCK },
  'outgoing voters stop before the new ones know that they may': {
    mode: 'aimed',
    seed: 2,
    failure: STUCK,
  },
  'a restart forgets the addresses of outgoing voters': { mode: 'aimed', seed: 50, failure: STUCK },
  'votes do not tell that a joint change is committed': { mode: 'aimed', seed: 2, failure: STUCK },
  'a repair leaves the mark of the torn append in force': {
    mode: 'aimed',
    seed: 11,
    failure: /^wal: .* is corrupt .* data after the append's end/m,
  },
  'a shutdown applies a membership change over a snapshot': {
    mode: 'aimed',
    seed: 3,
    failure: DIFFERENT_MEMBERS,
  },
  'an old membership change is applied over a snapshot': {
    mode: 'aimed',
    seed: 3,
    failure: DIFFERENT_MEMBERS,
  },
  'the record of a snapshot has the commit index of later entries': {
    mode: 'aimed',
    seed: 6,
    failure: COMMIT_BEYOND_LOG,
  },
  'the commit index of a snapshot precedes its record': {
    mode: 'aimed',
    seed: 26,
    failure: COMMIT_BEYOND_LOG,
  },
  'the record of an installed snapshot forgets the vote': {
    mode: 'aimed',
    seed: 3,
    failure: /forgot its vote/,
  },
  'the revocation of an expired lease is not bound to its term': {
    mode: 'aimed',
    seed: 24,
    failure: EARLY,
  },
  'a renewal leaves the checkpoint in place': { mode: 'aimed', seed: 24, failure: EARLY },
  'a failed revocation keeps its slot': {
    mode: 'aimed',
    seed: 74,
    failure: /abandoned lease \d+ has not expired/,
  },
  'an emptied member does not ask whether it has run before': {
    mode: 'emptied',
    seed: 11,
    failure: LOST_WRITE,
  },
  'a member does not compare its data': {
    mode: 'operated',
    seed: 35,
    failure: /is restored alone.* serve different data/,
  },
  'one of two voters waits for a quorum of the others': {
    mode: 'operated',
    seed: 72,
    failure: /of 2 is emptied.* does not serve/,
  },
  'an emptied member follows any leader': { mode: 'emptied', seed: 11, failure: LOST_WRITE },
};

/** Planted bugs of the long suite. It uses the random mode for those that neither table lists. */
export const LONG_MUTATIONS: Readonly<Record<string, Expected>> = {
  'RangeStream inverts its barrier': { mode: 'random', seed: 1, failure: /^real-time:/m },
  'a member votes after losing its WAL': { mode: 'emptied', seed: 7, failure: LOST_WRITE },
  'a repair never forces a leader change': {
    mode: 'aimed',
    seed: 7,
    failure: /does not converge: 1 members do not run/,
  },
  'a forced start discards the entries beyond its commit index': {
    mode: 'aimed',
    seed: 38,
    failure: /^(revision \d+ is|entry \d+ did) .* on another/m,
  },
  'the row of a deleted user or role stays': {
    mode: 'aimed',
    seed: 9,
    failure: /^(entry \d+ did "\d+ auth|members differ)/m,
  },
  'the row of a v2 key is not written': {
    mode: 'aimed',
    seed: 9,
    failure: /^(entry \d+ did "\d+ v2|members differ)/m,
  },
};
