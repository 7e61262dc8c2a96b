/**
 * Schedules the comparison of a member's data with its peers', and acts on
 * the result. After a start it continues until each peer has been found to have the same data.
 */

import type { Boundary } from '../base/boundary.ts';
import type { Clock } from '../base/ports.ts';
import { hexId, type MemberId, type Revision } from '../base/types.ts';
import {
  Comparison,
  type ComparisonDeps,
  type Finding,
  mayOppose,
  opposingQuorum,
} from '../cluster/data-comparison.ts';
import { isQuorum } from '../cluster/quorum.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import type { Log } from '../log/log.ts';
import type { RepairMetrics } from '../metrics/repair-families.ts';
import type { PeerClient } from '../peer/client.ts';
import { reasonOf } from '../peer/exchange.ts';
import type { PeerAddress } from '../raft/peers.ts';
import type { Replica } from '../replica/replica.ts';
import { verdictOn } from '../replica/standing.ts';

interface DataCheckDeps {
  readonly config: Settings;
  readonly clock: Pick<Clock, 'monotonic'>;
  readonly log: Log;
  readonly boundary: Boundary;
  readonly metrics: Pick<RepairMetrics, 'uncompared' | 'differingPeers'>;
  readonly replica: Replica;
  readonly peers: ComparisonDeps['peers'] & Pick<PeerClient, 'requestComparison'>;
}

/** The pause before a round doubles from the first of these to the second. */
const PAUSE_MS_MIN = 500;
const PAUSE_MS_MAX = 60_000;
/** Another history can keep a member from catching up. It compares after this long at one index. */
const STUCK_MS = 3000;
const PROBE_TIMEOUT_MS_MIN = 2000;
/** After this many rounds without a result, the member warns, and its clients wait no longer. */
const PATIENT_ROUNDS = 5;

/** Go's etcd hashes about this many records in a tenth of a second. */
const RECORDS_QUICKLY_HASHED = 100_000;

export class DataCheck {
  readonly #deps: DataCheckDeps & ComparisonDeps;
  /** The latest finding for each peer, or `null` before the first. Later members have no entry. */
  readonly #findings = new Map<MemberId, Finding | null>();
  #caughtUpAt: Revision | null = null;
  #isConfirmed = false;
  #onConfirmed: (() => void) | null = null;
  #isRequested = false;
  #hasReported = false;
  #running = 0;
  /** The peers whose response a round is waiting for. */
  readonly #awaited = new Set<MemberId>();
  /** The rounds since the last change that could give another result. */
  #rounds = 0;
  #idleSinceMs: number;
  /** How long the last round took. No pause is shorter, whatever peers request. */
  #roundMs = 0;
  #applied = 0;
  #connected = '';

  constructor(deps: DataCheckDeps) {
    const { electionTimeoutMs } = effective(deps.config);
    this.#deps = { ...deps, probeTimeoutMs: Math.max(PROBE_TIMEOUT_MS_MIN, 2 * electionTimeoutMs) };
    this.#idleSinceMs = deps.clock.monotonic();
    deps.metrics.uncompared.set(1);
    deps.metrics.differingPeers.set(0);
  }

  /** Called once the member has caught up. Resolves when it may serve clients, or has stopped. */
  async caughtUp(): Promise<void> {
    const { replica, clock, boundary } = this.#deps;
    this.#caughtUpAt = replica.view().store.revision;
    this.#idleSinceMs = clock.monotonic();
    this.#rounds = 0;
    this.#roundMs = 0;
    this.#addPeers();
    this.#update();
    if (this.#isConfirmed || !replica.guard.isUncompared) return;
    await new Promise<void>((resolve) => {
      // A quorum is enough, so a silent peer delays nothing.
      this.#onConfirmed = resolve;
      boundary.run('data comparison', () => this.#roundsBeforeServing().finally(resolve));
    });
  }

  /** A peer has found that its data differs from this member's. */
  request(): void {
    this.#isRequested = true;
  }

  tick(nowMs: number): Promise<void> | undefined {
    const { replica } = this.#deps;
    if (replica.stopping.aborted) return;
    if (this.#running > 0) return this.#passSlowPeers(nowMs);
    if (this.#caughtUpAt === null) {
      if (replica.applied !== this.#applied) this.#idleSinceMs = nowMs;
      this.#applied = replica.applied;
      if (nowMs - this.#idleSinceMs < STUCK_MS) return;
      this.#addPeers();
    }
    const open = this.#open().filter(({ id }) => !this.#spares(id));
    if (this.#hasReported || !this.#isConfirmed) this.#update();
    // A peer that is down is tried again when it connects.
    const connected = open.filter(
      ({ id }) =>
        replica.peers.activeSinceMs(id) !== null ||
        this.#findings.get(id)?.result !== 'unreachable',
    );
    const ids = connected.map(({ id }) => id).join();
    if (ids !== this.#connected || this.#isRequested) this.#rounds = 0;
    this.#connected = ids;
    if (connected.length === 0 || !this.#hasPaused(nowMs)) return;
    return this.#round(open);
  }

  #hasPaused(nowMs: number): boolean {
    const pauseMs = Math.min(PAUSE_MS_MIN * 2 ** this.#rounds, PAUSE_MS_MAX);
    return nowMs - this.#idleSinceMs >= pauseMs + this.#roundMs;
  }

  /** While clients wait, a peer that hangs must not keep the others from being asked again. */
  #passSlowPeers(nowMs: number): Promise<void> | undefined {
    if (this.#onConfirmed === null || this.#isConfirmed || this.#running > 1) return;
    const others = this.#open().filter(({ id }) => !this.#awaited.has(id));
    if (this.#awaited.size === 0 || others.length === 0 || !this.#hasPaused(nowMs)) return;
    return this.#round(others);
  }

  async #roundsBeforeServing(): Promise<void> {
    for (let left = PATIENT_ROUNDS; left > 0 && !this.#isConfirmed; left--) {
      await this.#round(this.#open());
      const mayTell = this.#with('unknown').length + this.#with('different').length > 0;
      if (!mayTell || this.#deps.replica.stopping.aborted) return;
    }
  }

  async #round(peers: readonly PeerAddress[]): Promise<void> {
    const { clock, replica, log } = this.#deps;
    const beganMs = clock.monotonic();
    this.#running++;
    this.#rounds++;
    this.#isRequested = false;
    try {
      if (!(await this.#compare(peers)).some(isDifferent)) {
        if (this.#isConfirmed || this.#caughtUpAt === null || replica.stopping.aborted) return;
        if (this.#rounds < PATIENT_ROUNDS) return;
        const reasons = [...this.#with('unknown'), ...this.#with('unreachable')].map(describe);
        return log.warn("cannot compare this member's data with a quorum yet", { reasons });
      }
      // A snapshot may have replaced the state meanwhile, and those that agreed may no longer.
      const findings = await this.#compare(this.#peers());
      if (findings.some(isDifferent)) await this.#act(findings);
    } finally {
      this.#running--;
      this.#idleSinceMs = clock.monotonic();
      this.#roundMs = this.#idleSinceMs - beganMs;
    }
  }

  /** Resolves early if a quorum differs, so that a peer that hangs does not delay the verdict. */
  #compare(peers: readonly PeerAddress[]): Promise<readonly Finding[]> {
    const comparison = new Comparison(this.#deps, this.#caughtUpAt);
    const findings: Finding[] = [];
    return new Promise((resolve, reject) => {
      const requests = peers.map(async (peer) => {
        this.#awaited.add(peer.id);
        const finding = await comparison.with(peer);
        this.#awaited.delete(peer.id);
        findings.push(finding);
        this.#record(finding);
        // If that quorum has turned out to be divided, the remaining peers are needed.
        if (this.#hasReported) return;
        if (mayOppose(this.#deps, findings.filter(isDifferent))) resolve([...findings]);
      });
      Promise.all(requests).then(() => resolve(findings), reject);
    });
  }

  /** A difference counts only in `#act`, when it was found twice. `unknown` does not clear it. */
  #record(finding: Finding): void {
    const { id, result } = finding;
    if (result === 'same' || result === 'unreachable') this.#findings.set(id, finding);
    else if (this.#findings.get(id)?.result !== 'different') {
      this.#findings.set(id, { ...finding, result: 'unknown' });
    }
    this.#update();
  }

  async #act(findings: readonly Finding[]): Promise<void> {
    const { config, replica, peers, log, probeTimeoutMs } = this.#deps;
    const quorum = await opposingQuorum(this.#deps, findings);
    if (replica.stopping.aborted) return;
    const verdict = verdictOn.difference(config, quorum, replica.guard.isUncompared);
    const different = findings.filter(isDifferent);
    const differences = different.map(describe);
    if (verdict.action === 'stop') {
      log.warn("this member's data differs from a quorum's", { differences });
      return replica.guard.stop(verdict);
    }
    const news = different.filter(({ id }) => this.#findings.get(id)?.result !== 'different');
    if (news.length > 0 || this.#rounds > PATIENT_ROUNDS) {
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
    // The peer may be the odd one. Go's etcd and earlier releases refuse the request.
    for (const { url } of news) await peers.requestComparison(url, probeTimeoutMs).catch(reasonOf);
  }

  /** Brings the metrics, the log and the marker up to date with the findings. */
  #update(): void {
    const { replica, metrics, log } = this.#deps;
    if (replica.stopping.aborted) return;
    const differing = this.#with('different').length;
    metrics.differingPeers.set(differing);
    if (this.#hasReported && differing === 0) {
      this.#hasReported = false;
      log.info('no peer that responds has different data any more');
    }
    if (this.#isConfirmed || this.#caughtUpAt === null) return;
    const members = replica.view().members.list();
    const same = this.#with('same').map(({ id }) => id);
    const agreeing = members.filter(({ id }) => id === replica.memberId || same.includes(id));
    if (!isQuorum(agreeing, members)) return;
    this.#isConfirmed = true;
    metrics.uncompared.set(0);
    replica.guard.compared();
    this.#onConfirmed?.();
    if (same.length === 0) return;
    log.info('this member has the same keys as a quorum', { 'agreeing-peers': same.map(hexId) });
  }

  #peers(): readonly PeerAddress[] {
    const { replica } = this.#deps;
    const members = replica.view().members.list();
    return [...members.filter(({ id }) => id !== replica.memberId), ...replica.guard.strangers];
  }

  #addPeers(): void {
    for (const { id } of this.#peers()) if (!this.#findings.has(id)) this.#findings.set(id, null);
  }

  /** The peers that are still to be compared. A member that joins later compares itself. */
  #open(): readonly PeerAddress[] {
    const { members } = this.#deps.replica.view();
    return this.#peers().filter(({ id }) => {
      const finding = this.#findings.get(id);
      const isLater = finding === undefined && this.#isConfirmed && members.get(id) !== null;
      return this.#isRequested || !(isLater || finding?.result === 'same');
    });
  }

  /**
   * Go's etcd applies nothing while it hashes, and a leader's stall delays the lease calls of all
   * members. So a Go leader with a large store is asked only if the others cannot confirm the data.
   */
  #spares(peer: MemberId): boolean {
    const { replica } = this.#deps;
    if (peer !== replica.lead || this.#isRequested || this.#hasReported) return false;
    const { keyCount, revision, compactRevision } = replica.view().store;
    if (keyCount + revision - compactRevision < RECORDS_QUICKLY_HASHED) return false;
    // Only etcd-node checks the terms of proposals.
    if (replica.peers.checksProposalTerms(peer)) return false;
    const isUntried = ({ id }: PeerAddress): boolean => id !== peer && !this.#findings.get(id);
    return this.#isConfirmed || this.#peers().some(isUntried);
  }

  #with(result: Finding['result']): readonly Finding[] {
    return this.#peers()
      .flatMap(({ id }) => this.#findings.get(id) ?? [])
      .filter((finding) => finding.result === result);
  }
}

function isDifferent(finding: Finding): finding is Finding & { readonly result: 'different' } {
  return finding.result === 'different';
}

function describe({ id, detail }: Finding): string {
  return `${hexId(id)}: ${detail}`;
}
