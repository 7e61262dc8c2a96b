/** The seeds that CI runs on every change. Even seeds are election storms. */

export const CI_SEEDS = { first: 1, last: 220 } as const;

/** The same for the liveness mode. */
export const LIVENESS_SEEDS = { first: 1, last: 60 } as const;

interface Expected {
  readonly isLiveness: boolean;
  /** It is tried first, to save time. If a change has shifted it, the other seeds follow. */
  readonly seed: number;
  readonly failure: RegExp;
}

/** The planted bugs that are looked for at every change, and how a seed has to fail with each. */
export const CI_MUTATIONS: Readonly<Record<string, Expected>> = {
  'a silent founder outlasts each attempt to publish': {
    isLiveness: true,
    seed: 5,
    failure: /^no quorum serves after first start/,
  },
  'a failed snapshot leaves its receiver inactive': {
    isLiveness: true,
    seed: 7,
    failure: /^no quorum serves after damaged leader/,
  },
  'a member replaces damaged values only once it serves': {
    isLiveness: true,
    seed: 7,
    failure: /^no quorum serves after damaged leader/,
  },
  'a leader steps down after any slow sync': {
    isLiveness: true,
    seed: 18,
    failure:
      /^(no quorum serves after slow disks|syncs of \d+ ms on all members cause an election)/,
  },
  'a candidate gives up while votes are being synced': {
    isLiveness: true,
    seed: 18,
    failure: /^no quorum serves after slow disks/,
  },
  'a cancelled write is proposed once there is a leader': {
    isLiveness: true,
    seed: 1,
    failure: /^a cancelled write was proposed later/,
  },
  'a proposal that its leader may pass on is proposed again': {
    isLiveness: false,
    seed: 45,
    failure: /^once:/m,
  },
  'a leader appends a proposal of an earlier term': {
    isLiveness: false,
    seed: 161,
    failure: /^once:/m,
  },
};
