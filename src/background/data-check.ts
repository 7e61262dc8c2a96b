/**
 * Decides when a member compares its data with its peers', and acts on the result. After a start,
 * one loop runs rounds until each peer has been found to have the same data, or has been skipped.
 * It begins again if a leader contradicts the member's log, or if an older etcd may have applied a
 * transaction that the member refused.
 *
 * Go's etcd applies no entry while it hashes its keys, which takes seconds for a large store. Such
 * a peer is skipped unless the member has a reason to doubt its own data. With a reason, those peers
 * are asked one at a time, the leader last, and only until a quorum agrees.
 */

import type { Boundary } from '../base/boundary.ts';
import { limits } from '../base/limits.ts';
import type { Clock, Stop } from '../base/ports.ts';
import { hexId, type MemberId, type Revision } from '../base/types.ts';
import {
  Comparison,
  type ComparisonDeps,
  type Finding,
  mayOppose,
  opposingQuorum,
} from '../cluster/data-comparison.ts';
import { hasOlderAuthRules } from '../cluster/peer-versions.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import type { Log } from '../log/log.ts';
import type { RepairMetrics } from '../metrics/repair-families.ts';
import type { PeerClient } from '../peer/client.ts';
import { reasonOf } from '../peer/exchange.ts';
import type { PeerAddress } from '../raft/peers.ts';
import { isQuorum } from '../replica/apply/quorum.ts';
import { verdictOn } from '../replica/data-loss/policy.ts';
import type { ReplicaPeers, ReplicaReads } from '../replica/roles.ts';

interface DataCheckDeps {
  readonly config: Settings;
  readonly clock: Pick<Clock, 'every' | 'monotonic'>;
  readonly log: Log;
  readonly boundary: Boundary;
  readonly metrics: Pick<RepairMetrics, 'uncompared' | 'differingPeers'>;
  readonly replica: ReplicaReads & ReplicaPeers;
  readonly peers: ComparisonDeps['peers'] & Pick<PeerClient, 'requestComparison'>;
}

/** The bounds of the exponential backoff between rounds of comparison. */
const PAUSE_MS_MIN = 500;
const PAUSE_MS_MAX = 60_000;
/**
 * A member that is catching up compares its data once its applied index has stalled for this long,
 * because a diverged history can prevent it from ever catching up.
 */
const STUCK_MS = 3000;
const PROBE_TIMEOUT_MS_MIN = 2000;
/**
 * After this many inconclusive rounds of comparison, the member warns and serves clients anyway.
 */
const PATIENT_ROUNDS = 5;
/**
 * Limit: how many times one run may ask a Go peer to hash a large store, which stalls that peer.
 * The limit is higher for verifying a difference than for finding one, because verifying needs a
 * quorum, and may have to be repeated until a peer that was down is back.
 */
const STALLS_MAX = { search: 5, verify: 10 };

export class DataCheck {
  readonly #deps: DataCheckDeps & ComparisonDeps;
  /**
   * Each peer's latest comparison result, or `null` if its comparison is still due. A peer that
   * joined after this member's data was confirmed normally has no entry.
   */
  readonly #findings = new Map<MemberId, Finding | null>();
  /** The peers whose response is outstanding. They are not asked again meanwhile. */
  readonly #asked = new Set<MemberId>();
  /** How many times each Go peer with a large store has been stalled by a comparison. */
  readonly #stalls = new Map<MemberId, number>();
  #caughtUpAt: Revision | null = null;
  #isConfirmed = false;
  /** Releases the clients that wait for the comparison; null if clients are not being held. */
  #admitClients: (() => void) | null = null;
  #isLooping = false;
  #isRequested = false;
  /** Whether a difference was found that a second comparison has yet to confirm. */
  #isSuspected = false;
  #hasReported = false;
  #hasSkipped = false;
  /**
   * The number of comparison rounds so far, each of which doubles the pause before the next. Events
   * such as a peer connecting reset it.
   */
  #rounds = 0;
  /**
   * The time from which the pause before the next round is measured. It is the end of the last
   * round plus that round's duration, so that slow rounds are further apart.
   */
  #pausedAtMs: number;
  /** The value of `WalGuard.doubts` to which the findings belong. */
  #doubts = 0;
  #applied = 0;
  #connected = '';

  constructor(deps: DataCheckDeps) {
    const { electionTimeoutMs } = effective(deps.config);
    this.#deps = { ...deps, probeTimeoutMs: Math.max(PROBE_TIMEOUT_MS_MIN, 2 * electionTimeoutMs) };
    this.#pausedAtMs = deps.clock.monotonic();
    deps.metrics.uncompared.set(1);
    deps.metrics.differingPeers.set(0);
  }

  /** Called once the member has caught up. Resolves when it may serve clients, or has stopped. */
  async caughtUp(): Promise<void> {
    const { replica, clock, boundary } = this.#deps;
    this.#caughtUpAt = replica.view().store.revision;
    this.#pausedAtMs = clock.monotonic();
    this.#rounds = 0;
    this.#forgetFindings();
    this.#update();
    if (this.#isConfirmed || !replica.walGuard.isUncompared || replica.stopping.aborted) return;
    await new Promise<void>((resolve) => {
      this.#admitClients = resolve;
      replica.stopping.addEventListener('abort', () => resolve());
      void boundary.run('data comparison', () => this.tick());
    });
  }

  /** Schedules a comparison with all peers, because one reported that its data differs. */
  request(): void {
    this.#isRequested = true;
    this.#rounds = 0;
  }

  /** Compares this member's data with the peers that are due, unless a comparison is running. */
  tick(): Promise<void> | undefined {
    this.#noteDoubt();
    if (this.#isLooping) return undefined;
    // A peer has contradicted this member's log since its data was confirmed, so compare again.
    // That can happen if most members are reverted to snapshots.
    if (this.#isConfirmed && this.#deps.replica.walGuard.isContradicted) {
      this.#isConfirmed = false;
      this.#deps.metrics.uncompared.set(1);
      this.#forgetFindings();
    }
    return this.#isFinished ? undefined : this.#runDueRounds();
  }

  /** Starts over if the member has refused a transaction that its peers may have applied. */
  #noteDoubt(): void {
    const { replica, clock, metrics, log } = this.#deps;
    if (this.#doubts === replica.walGuard.doubts) return;
    this.#doubts = replica.walGuard.doubts;
    log.warn('an older etcd may have applied a transaction that this member refused', {
      advice: 'the member serves no keys until it has compared them with a quorum',
    });
    if (this.#caughtUpAt !== null) this.#caughtUpAt = replica.view().store.revision;
    this.#isConfirmed = false;
    metrics.uncompared.set(1);
    this.#stalls.clear();
    this.#rounds = 0;
    // The pause lets followers of etcd 3.4, which cannot be made to catch up, apply the entry.
    this.#pausedAtMs = clock.monotonic();
    this.#forgetFindings();
  }

  /** Marks each peer as not yet compared, except those whose data is known to differ. */
  #forgetFindings(): void {
    for (const { id } of this.#peers()) if (!this.#differs(id)) this.#findings.set(id, null);
  }

  async #runDueRounds(): Promise<void> {
    this.#isLooping = true;
    try {
      for (let due = this.#due(); due.length > 0; due = this.#due()) await this.#round(due);
    } finally {
      this.#isLooping = false;
    }
  }

  /**
   * Whether every peer has the same data and no new comparison is needed. This is true for most of
   * a member's life, so `tick` uses it as a fast path on each heartbeat.
   */
  get #isFinished(): boolean {
    const hasNews = this.#isRequested || this.#isSuspected || this.#hasReported;
    if (!this.#isConfirmed || hasNews) return false;
    for (const finding of this.#findings.values()) if (finding?.result !== 'same') return false;
    return this.#deps.replica.walGuard.strangers.length === 0;
  }

  /** Returns the peers that are due for a comparison now. */
  #due(): readonly PeerAddress[] {
    const { replica, clock } = this.#deps;
    if (replica.stopping.aborted) return [];
    this.#update();
    if (this.#caughtUpAt === null && replica.applied !== this.#applied) {
      this.#applied = replica.applied;
      this.#pausedAtMs = clock.monotonic();
    }
    const open = this.#peers().filter(({ id }) => this.#isOpen(id));
    // A peer that is down is tried again when it connects.
    const connected = open.filter(({ id }) => replica.peers.activeSinceMs(id) !== null);
    const ids = connected.map(({ id }) => id).join();
    const hasStalled = this.#stalls.size > 0;
    if (ids !== this.#connected && !hasStalled) this.#rounds = 0;
    this.#connected = ids;
    const idle = open.filter(({ id }) => !this.#asked.has(id));
    const isDown = (peer: PeerAddress): boolean =>
      this.#findings.get(peer.id)?.result === 'unreachable' && !connected.includes(peer);
    if (idle.every(isDown)) return [];
    if (this.#admitClients !== null && this.#rounds < PATIENT_ROUNDS && !hasStalled) return idle;
    const pausedMs = clock.monotonic() - this.#pausedAtMs;
    if (this.#caughtUpAt === null && pausedMs < STUCK_MS) return [];
    return pausedMs >= Math.min(PAUSE_MS_MIN * 2 ** this.#rounds, PAUSE_MS_MAX) ? idle : [];
  }

  /**
   * Whether this member must still compare its data with peer `id`. A peer that joined after the
   * data was confirmed is left to run the comparison itself.
   */
  #isOpen(id: MemberId): boolean {
    const finding = this.#findings.get(id);
    if (this.#isRequested || this.#isSuspected) return true;
    if (finding?.result === 'skipped') return this.#hasReason;
    if (finding !== undefined) return finding?.result !== 'same';
    return !this.#isConfirmed || this.#deps.replica.view().members.get(id) === null;
  }

  /**
   * Whether the store is small enough for peers to hash quickly. It is false until this member has
   * caught up, because their stores may be much larger.
   */
  get #isSmall(): boolean {
    const { liveRows, liveBytes } = this.#deps.replica.view().rows;
    const isQuick = liveRows < limits.quickHashRowsMax && liveBytes < limits.quickHashBytesMax;
    return isQuick && this.#caughtUpAt !== null;
  }

  /**
   * Whether this member doubts its data enough to request a hash from a Go peer with a large store,
   * which stalls that peer. Data that has not been compared yet is a reason only once the member
   * has caught up, because no hash can confirm the data earlier.
   */
  get #hasReason(): boolean {
    const { isContradicted, isUncompared } = this.#deps.replica.walGuard;
    const isUnconfirmed = isUncompared || this.#deps.replica.isInDoubt;
    return isContradicted || (isUnconfirmed && this.#caughtUpAt !== null);
  }

  async #round(peers: readonly PeerAddress[]): Promise<void> {
    const { clock, log, replica } = this.#deps;
    const beganMs = clock.monotonic();
    this.#isRequested = false;
    try {
      if (!this.#isSuspected) await this.#compare(peers, 'search');
      // Verify a suspected difference with all peers, even those that agreed earlier, because a
      // snapshot may have replaced the data that was compared then.
      if (this.#isSuspected) return await this.#act(await this.#compare(this.#peers(), 'verify'));
      const isSettled = this.#isConfirmed || this.#hasSkipped || replica.stopping.aborted;
      if (isSettled || this.#caughtUpAt === null || this.#rounds + 1 < PATIENT_ROUNDS) return;
      const reasons = this.#with('unknown', 'unreachable', 'skipped').map(describe);
      log.warn("cannot compare this member's data with a quorum yet", { reasons });
    } finally {
      this.#rounds++;
      this.#isSuspected = false;
      this.#pausedAtMs = 2 * clock.monotonic() - beganMs;
    }
  }

  /**
   * Compares this member's data with `peers`. A `search` looks for a difference: it stalls at most
   * one Go peer, and does not wait long for slow peers, whose results are recorded on arrival. A
   * `verify` confirms a difference, and has no such timeout. Both return early once a quorum
   * differs from this member, unless an earlier difference was reported and is still unresolved.
   */
  async #compare(peers: readonly PeerAddress[], goal: 'search' | 'verify'): Promise<Finding[]> {
    const { clock, replica, probeTimeoutMs } = this.#deps;
    const caughtUpAt = this.#caughtUpAt;
    const { doubts } = replica.walGuard;
    const comparison = new Comparison(this.#deps, caughtUpAt);
    const findings = new Map<PeerAddress, Finding>();
    const isDecided = (): boolean =>
      !this.#hasReported && mayOppose(this.#deps, [...findings.values()].filter(isDifferent));
    const ask = async (peer: PeerAddress, mayStall: boolean): Promise<void> => {
      this.#asked.add(peer.id);
      const request = comparison.with(peer, mayStall).finally(() => this.#asked.delete(peer.id));
      const finding = await request;
      findings.set(peer, finding);
      // Discard the result if this member caught up or began to doubt its keys meanwhile: the peer
      // may now respond differently.
      const isCurrent = caughtUpAt === this.#caughtUpAt && doubts === replica.walGuard.doubts;
      if (isCurrent) this.#record(finding);
    };
    let stopTimer: Stop | undefined;
    await new Promise((resolve, reject) => {
      if (goal === 'search') stopTimer = clock.every(2 * probeTimeoutMs, () => resolve(null));
      const each = peers.map((one) =>
        ask(one, this.#isSmall).then(() => isDecided() && resolve(null)),
      );
      Promise.all(each).then(resolve, reject);
    }).finally(() => stopTimer?.());

    const stalls = ({ id }: PeerAddress): number => this.#stalls.get(id) ?? 0;
    const large = peers
      .filter((peer) => findings.get(peer)?.result === 'skipped' && stalls(peer) < STALLS_MAX[goal])
      .filter(({ isLearner }) => !isLearner)
      .sort((a, b) => Number(a.id === replica.lead) - Number(b.id === replica.lead));
    const [next] = large.toSorted((a, b) => stalls(a) - stalls(b));
    for (const peer of large.filter((one) => goal === 'verify' || one === next)) {
      if (isDecided() || !this.#hasReason || caughtUpAt !== this.#caughtUpAt) break;
      this.#stalls.set(peer.id, stalls(peer) + 1);
      findings.delete(peer);
      await ask(peer, true);
    }
    return [...findings.values()];
  }

  /**
   * Records a peer's result. A new difference is stored as `unknown` until `#act` confirms it, and
   * an inconclusive result does not clear a confirmed difference.
   */
  #record(finding: Finding): void {
    const { id, result } = finding;
    this.#isSuspected ||= result === 'different';
    if (result === 'same' || result === 'unreachable' || !this.#differs(id)) {
      this.#findings.set(id, result === 'different' ? { ...finding, result: 'unknown' } : finding);
    }
    this.#update();
  }

  async #act(findings: readonly Finding[]): Promise<void> {
    const { config, replica, peers, log, probeTimeoutMs } = this.#deps;
    const different = findings.filter(isDifferent);
    if (different.length === 0) return;
    const quorum = await opposingQuorum(this.#deps, findings);
    if (replica.stopping.aborted) return;
    const verdict = verdictOn.difference(config, quorum, {
      isUncompared: replica.walGuard.isUncompared,
      hasOlderAuthRules:
        replica.view().auth.enabled && different.some(({ server }) => hasOlderAuthRules(server)),
    });
    const differences = different.map(describe);
    if (verdict.action === 'stop') {
      log.warn("this member's data differs from a quorum's", { differences });
      return replica.walGuard.stop(verdict);
    }
    const news = different.filter(({ id }) => !this.#differs(id));
    if (news.length > 0 || this.#rounds >= PATIENT_ROUNDS) {
      log.error('members have different data', {
        'local-member-id': hexId(replica.memberId),
        differences,
        'agreeing-peers': this.#with('same').map(({ id }) => hexId(id)),
        advice: 'start all members, and replace those whose keys are wrong, which may be this one',
      });
    }
    for (const finding of different) this.#findings.set(finding.id, finding);
    this.#hasReported = true;
    this.#update();
    // Ask each newly differing peer to run its own comparison, since it may have the wrong data.
    // Go's etcd refuses the request.
    for (const { url } of news) await peers.requestComparison(url, probeTimeoutMs).catch(reasonOf);
  }

  /**
   * Acts on the comparison results so far: updates the metrics and the log, marks the data as
   * confirmed if a quorum agrees, and admits waiting clients once no more results are needed.
   */
  #update(): void {
    const { replica, metrics, log } = this.#deps;
    if (replica.stopping.aborted) return;
    this.#noteDoubt();
    if (this.#hasReported) {
      const differing = this.#with('different').length;
      metrics.differingPeers.set(differing);
      this.#hasReported = differing > 0;
      if (differing === 0) log.info('no peer that responds has different data any more');
    }
    if (this.#caughtUpAt === null) return;
    if (!this.#isConfirmed) this.#confirm();
    const isAtRest = this.#asked.size === 0 && !this.#isSuspected;
    if (isAtRest && !this.#hasSkipped && !this.#hasReason) this.#noteSkipped();
    if (this.#admitClients === null) return;
    const mayTell = this.#with('same', 'unreachable').length < this.#peers().length;
    if (!this.#isConfirmed && (!isAtRest || (mayTell && this.#rounds < PATIENT_ROUNDS))) return;
    this.#admitClients();
    this.#admitClients = null;
  }

  #confirm(): void {
    const { replica, metrics, log } = this.#deps;
    const members = replica.view().members.list();
    const same = this.#with('same').map(({ id }) => id);
    const agreeing = members.filter(({ id }) => id === replica.memberId || same.includes(id));
    if (!isQuorum(agreeing, members)) return;
    this.#isConfirmed = true;
    metrics.uncompared.set(0);
    replica.walGuard.compared();
    if (same.length === 0) return;
    log.info('this member has the same keys as a quorum', { 'agreeing-peers': same.map(hexId) });
  }

  #noteSkipped(): void {
    const { replica, metrics, log } = this.#deps;
    const skipped = this.#with('skipped').map(({ id }) => hexId(id));
    if (skipped.length === 0) return;
    this.#hasSkipped = true;
    metrics.uncompared.set(0);
    const options = `--cluster --command-timeout=2m --rev=${replica.view().store.revision}`;
    log.info('not comparing the keys with Go members, which apply no writes while they hash', {
      'skipped-peers': skipped,
      advice: `at a quiet time, with a revision that still exists, run: etcdctl endpoint hashkv ${options}`,
    });
  }

  #peers(): readonly PeerAddress[] {
    const { replica } = this.#deps;
    const members = replica.view().members.list();
    return [...members.filter(({ id }) => id !== replica.memberId), ...replica.walGuard.strangers];
  }

  #differs(id: MemberId): boolean {
    return this.#findings.get(id)?.result === 'different';
  }

  #with(...results: readonly Finding['result'][]): readonly Finding[] {
    return this.#peers()
      .flatMap(({ id }) => this.#findings.get(id) ?? [])
      .filter(({ result }) => results.includes(result));
  }
}

function isDifferent(finding: Finding): finding is Finding & { readonly result: 'different' } {
  return finding.result === 'different';
}

function describe({ id, detail }: Finding): string {
  return `${hexId(id)}: ${detail}`;
}
