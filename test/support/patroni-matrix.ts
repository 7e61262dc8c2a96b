// What nine configurations must survive. It follows from the manuals, not from runs of the lab:
// Patroni's "Replication modes", "Watchdog support", "DCS Failsafe Mode" and "HA multi datacenter",
// and PostgreSQL's description of synchronous_commit.

/** `either` is for what the manuals leave to a race. */
type Answer = boolean | 'either';

export interface Expected {
  readonly losesWrites: Answer;
  readonly hasTwoPrimaries: Answer;
  /** Whether writes succeed before the failure is repaired. */
  readonly resumes: Answer;
}

export interface Configuration {
  readonly dcs: object;
  readonly local?: object;
  readonly flags?: readonly string[];
  /** The first major version of Patroni that has the feature. */
  readonly since?: number;
  /** The failures in which its settings matter. The others repeat one of the first two entries. */
  readonly own?: readonly string[];
  /** It passes all of `own`, where writes stop only on purpose. */
  readonly survivesOwn?: boolean;
  readonly expected: Readonly<Record<string, Expected>>;
}

const SURVIVES: Expected = { losesWrites: false, hasTwoPrimaries: false, resumes: true };
const LOSES: Expected = { ...SURVIVES, losesWrites: true };
const STOPS: Expected = { ...SURVIVES, resumes: false };

const ASYNCHRONOUS = {
  // A clean shutdown sends all WAL first.
  switchover: SURVIVES,
  // Patroni restarts PostgreSQL in place, within primary_start_timeout.
  'postgres-crash': SURVIVES,
  // Commits that the promoted standby has not received stay on a forked timeline.
  'node-crash': LOSES,
  'standby-loss': SURVIVES,
  // Nothing stops the old primary when its leader key expires.
  'patroni-hang': { ...LOSES, hasTwoPrimaries: true },
  // When PostgreSQL wakes, its clients race with Patroni, which demotes it.
  'postgres-hang': { ...LOSES, hasTwoPrimaries: 'either' },
  // The primary commits until it is demoted, which is before its key expires.
  partition: LOSES,
  // A leader that cannot renew its key is demoted.
  'dcs-outage': STOPS,
  'dcs-hang': STOPS,
  'dcs-cut': STOPS,
  // Even in failsafe mode, a leader without etcd must reach every other node.
  'standby-and-dcs': STOPS,
  // The remaining standby is promoted, with what it has.
  'standby-then-primary': LOSES,
} satisfies Configuration['expected'];

/** Only a standby with every acknowledged commit is promoted, and the old primary needs it. */
const SYNCHRONOUS = {
  ...ASYNCHRONOUS,
  'node-crash': SURVIVES,
  // The old primary stays read-write, so libpq keeps choosing it, and its commits wait.
  'patroni-hang': STOPS,
  // The remaining standby may lack commits.
  'standby-then-primary': STOPS,
  'postgres-hang': SURVIVES,
  partition: SURVIVES,
};

const { 'standby-then-primary': _, ...OF_TWO_NODES } = SYNCHRONOUS;

/** What varies in the output of a check: durations and numbers of lost rows. */
export const CHECK_FIGURES = /(?<= )[\d.]+(?= (s\b|!|acknowledged))/g;

const SYNC = { synchronous_mode: true };

export const MATRIX: Readonly<Record<string, Configuration>> = {
  asynchronous: { dcs: {}, expected: ASYNCHRONOUS },
  synchronous: { dcs: SYNC, expected: SYNCHRONOUS },
  // Such a commit does not wait for the standby.
  'local-commit': {
    dcs: SYNC,
    local: { postgresql: { parameters: { synchronous_commit: 'local' } } },
    own: ['node-crash', 'patroni-hang', 'standby-then-primary'],
    expected: { ...ASYNCHRONOUS, 'standby-then-primary': { ...LOSES, resumes: false } },
  },
  // Writes block without a standby. Of three nodes, one may fail.
  strict: {
    dcs: { ...SYNC, synchronous_mode_strict: true },
    own: ['standby-crash', 'standby-loss'],
    survivesOwn: true,
    expected: { ...SYNCHRONOUS, 'standby-crash': SURVIVES, 'standby-loss': STOPS },
  },
  quorum: {
    dcs: { synchronous_mode: 'quorum' },
    since: 4,
    own: ['node-crash', 'partition', 'standby-loss', 'standby-then-primary'],
    survivesOwn: true,
    expected: SYNCHRONOUS,
  },
  // The reset comes before the key expires. It is a crash, so lagging commits are still lost.
  watchdog: {
    dcs: {},
    local: { watchdog: { mode: 'required' } },
    own: ['patroni-hang', 'postgres-hang'],
    expected: {
      ...ASYNCHRONOUS,
      'patroni-hang': LOSES,
      'postgres-hang': LOSES,
    },
  },
  // The leader stays while it reaches all other nodes.
  failsafe: {
    dcs: { failsafe_mode: true },
    own: ['dcs-outage', 'dcs-hang', 'standby-and-dcs', 'partition'],
    expected: {
      ...ASYNCHRONOUS,
      'dcs-outage': SURVIVES,
      'dcs-hang': SURVIVES,
      'dcs-cut': SURVIVES,
    },
  },
  // dc1 has the primary and two of three etcd members, so dc2 can never take over.
  'two-sites': {
    dcs: SYNC,
    flags: ['--sites', '2', '--nodes', '2'],
    own: ['site-loss-dc1', 'site-loss-dc2', 'site-cut-dc1'],
    expected: {
      ...OF_TWO_NODES,
      'site-loss-dc1': STOPS,
      'site-loss-dc2': SURVIVES,
      'site-cut-dc1': SURVIVES,
    },
  },
  // Any two sites have a quorum, and the primary or its synchronous standby.
  'three-sites': {
    dcs: SYNC,
    flags: ['--sites', '3'],
    own: ['site-loss-dc1', 'site-loss-dc2', 'site-cut-dc1'],
    survivesOwn: true,
    expected: {
      ...SYNCHRONOUS,
      'site-loss-dc1': SURVIVES,
      'site-loss-dc2': SURVIVES,
      'site-loss-dc3': SURVIVES,
      'site-cut-dc1': SURVIVES,
    },
  },
};
