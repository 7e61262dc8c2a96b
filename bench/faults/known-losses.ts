/** The fault rows in which etcd-node is known to do worse than etcd: why, and how much at most. */

export interface KnownLoss {
  readonly reason: string;
  /**
   * The worst acceptable median of each figure that may be worse than etcd's: the lowest share in
   * percent, or the longest time in ms. It leaves room for the spread between recorded runs.
   */
  readonly bounds: Readonly<Record<string, number>>;
  /**
   * The figures that have no bound, because in some runs they are as bad as they can be. Each is a
   * limit of the product, which bench/README.md must state.
   */
  readonly unbounded?: readonly string[];
}

const COLD = 'a cold member needs more CPU time than it is given';
const RESTART = 'a member takes longer to restart';
const RESUME = 'a member serves again a little later, so a few more calls time out';

export const KNOWN_LOSSES: Readonly<Record<string, KnownLoss>> = {
  'cpu-leader': {
    reason: COLD,
    bounds: { putMs: 800, wait: 2500, struckWait: 5500, livez: 75, metrics: 65 },
  },
  'cpu-follower': { reason: COLD, bounds: { struckWait: 1600 } },
  'cpu-all': { reason: COLD, bounds: { putMs: 1500, wait: 5000, livez: 75, metrics: 55 } },
  'cpu-all-kill': { reason: COLD, bounds: { putMs: 4500, livez: 65, metrics: 50 } },
  'cpu-bursts': {
    reason: COLD,
    bounds: { put: 55, read: 70, renewal: 50, putMs: 7500, wait: 9000, livez: 15 },
    // In some runs, no scrape gets its response within a second.
    unbounded: ['metrics'],
  },
  'cpu-warm': {
    reason: 'a warm member needs nearly all the CPU time that it is given',
    bounds: { putMs: 400, wait: 2500 },
  },
  'pause-long-leader': { reason: RESUME, bounds: { livez: 72 } },
  'pause-long-follower': { reason: RESUME, bounds: { put: 95 } },
  'pause-long-all': { reason: RESUME, bounds: { read: 84, putMs: 4500, livez: 20, metrics: 18 } },
  'loss-all': {
    reason: 'the longest wait depends on which packets are dropped',
    bounds: { wait: 2500 },
  },
  'give-up': {
    reason: 'a member serves again a little later, so one more put times out',
    bounds: { put: 90 },
  },
  'reject-leader': {
    reason: 'a leader that may have been replaced stops renewing leases up to a second sooner',
    bounds: { renewal: 70 },
  },
  'kill-leader': { reason: RESTART, bounds: { put: 94, read: 94, renewal: 94 } },
  'kill-follower': {
    reason: RESTART,
    bounds: { put: 94, read: 94, renewal: 94, struckWait: 1200 },
  },
  'kill-all': {
    reason: RESTART,
    bounds: { put: 73, read: 73, renewal: 73, wait: 2200, livez: 80, metrics: 70 },
  },
};
