/**
 * Probes another member, and reports the smoothed round-trip time, failures and clock drift.
 * As in etcd, nothing depends on the result.
 *
 * One of etcd's two probers opens a connection for each probe. Such TLS handshakes would take most
 * of an idle member's CPU time, so our probes share a connection, and test a new one only every few
 * minutes. Forwarded lease requests use the shared connection too, and so need no handshake.
 */

import { limits } from '../base/limits.ts';
import { hexId, type MemberId } from '../base/types.ts';
import { goDuration } from '../go-forms/duration.ts';
import { type PeerContext, SOCKET_TIMEOUT_MS, UrlPicker } from './context.ts';
import type { DialOptions } from './dialer.ts';
import { exchange, type PeerResponse, reasonOf } from './exchange.ts';

/** The probe interval. It is below the dialer's idle timeout, so probes reuse their connection. */
const PROBE_MS = 3000;
const NEW_CONNECTION_MS = 300_000;
/** Beyond this round-trip time, a forwarded request would often find a probe on the connection. */
const FAR_MS = 20;
const REPORT_MS = 30_000;
const REPORT_UNHEALTHY_MS = 5000;
const CLOCK_DRIFT_MS_MAX = 1000;
/** The weight of a new sample in the smoothed round-trip time. */
const ALPHA = 0.125;

/**
 * The names of etcd's two probers. Our one prober reports under both, so that dashboards and log
 * filters written for etcd work.
 */
const ROUND_TRIPPERS = ['ROUND_TRIPPER_SNAPSHOT', 'ROUND_TRIPPER_RAFT_MESSAGE'];

export class Prober {
  readonly #context: PeerContext;
  readonly #peer: MemberId;
  readonly #picker: UrlPicker;
  readonly #closing = new AbortController();
  #probedMs: number;
  /** From this time on, each probe also opens a new connection until one succeeds. */
  #connectDueMs: number;
  #reportDueMs: number;
  #isProbing = false;
  #isHealthy = false;
  #error: string | undefined;
  /** The smoothed round-trip time; 0 before the first response. */
  #roundTripMs = 0;
  #clockDriftMs = 0;

  constructor(context: PeerContext, peer: MemberId, urls: readonly string[]) {
    this.#context = context;
    this.#peer = peer;
    this.#picker = new UrlPicker(urls);
    this.#probedMs = context.clock.monotonic();
    this.#connectDueMs = this.#probedMs + NEW_CONNECTION_MS;
    this.#reportDueMs = this.#probedMs + REPORT_UNHEALTHY_MS;
  }

  /**
   * Sends a probe and reports the peer's health, each when due. If the test kit knows that the link
   * works (`isLinkSound`), probing stops after the first success.
   */
  tick(nowMs: number, isLinkSound = false): void {
    if (nowMs >= this.#reportDueMs) for (const name of ROUND_TRIPPERS) this.#report(name, nowMs);
    if (isLinkSound && this.#isHealthy) return;
    if (this.#isProbing || nowMs - this.#probedMs < PROBE_MS) return;
    this.#probedMs = nowMs;
    this.#isProbing = true;
    const done = (): void => {
      this.#isProbing = false;
    };
    void this.#context.boundary.run('peers', () => this.#probe().finally(done));
  }

  close(): void {
    this.#closing.abort();
  }

  async #probe(): Promise<void> {
    const { clock } = this.#context;
    const url = this.#picker.pick();
    const connection = clock.monotonic() < this.#connectDueMs ? 'kept' : 'own';
    // The shared connection would be closed as idle if it missed a probe.
    if (connection === 'own') await this.#requestShared(url).catch(reasonOf);
    const startMs = clock.monotonic();
    try {
      const { status, body } = await (connection === 'own'
        ? this.#request(url, 'own')
        : this.#requestShared(url));
      if (status !== 200) throw new Error(`got unexpected HTTP status code ${status} from ${url}`);
      this.#record(clock.monotonic() - startMs, remoteTime(body.toString()));
      if (connection === 'own') this.#connectDueMs = startMs + NEW_CONNECTION_MS;
    } catch (error) {
      this.#isHealthy = false;
      this.#error = reasonOf(error);
      this.#picker.unreachable(url);
    }
  }

  /**
   * Probes on a pooled connection. A far peer gets a second probe just before that connection is
   * free again, which keeps a second one open. One of the two is then always free.
   */
  #requestShared(url: string): Promise<PeerResponse> {
    const keepSpare = (): void => {
      void this.#context.boundary.run('peers', () => this.#request(url, 'kept').catch(reasonOf));
    };
    return this.#request(url, 'kept', this.#roundTripMs > FAR_MS ? keepSpare : undefined);
  }

  #request(
    url: string,
    connection: DialOptions['connection'],
    onResponse?: () => void,
  ): Promise<PeerResponse> {
    return exchange(this.#context, {
      url,
      method: 'GET',
      path: '/raft/probing',
      headers: {},
      connection,
      body: NO_BODY,
      timeoutMs: this.#context.dialTimeoutMs + SOCKET_TIMEOUT_MS,
      responseBytesMax: limits.peerErrorBodyBytesMax,
      signal: this.#closing.signal,
      onResponse,
    });
  }

  #record(roundTripMs: number, remoteMs: number): void {
    const before = this.#roundTripMs === 0 ? roundTripMs : this.#roundTripMs;
    this.#roundTripMs = (1 - ALPHA) * before + ALPHA * roundTripMs;
    this.#clockDriftMs = this.#context.clock.now() - remoteMs - this.#roundTripMs / 2;
    this.#isHealthy = true;
    this.#error = undefined;
  }

  #report(name: string, nowMs: number): void {
    const { log, observer } = this.#context;
    const names = {
      'round-tripper-name': name,
      'remote-peer-id': hexId(this.#peer),
    };
    const trip = { rtt: goDuration(this.#roundTripMs), error: this.#error };
    if (!this.#isHealthy) log.warn('prober detected unhealthy status', { ...names, ...trip });
    if (this.#clockDriftMs > CLOCK_DRIFT_MS_MAX) {
      const drift = { 'clock-drift': goDuration(this.#clockDriftMs) };
      log.warn('prober found high clock drift', { ...names, ...drift, ...trip });
    }
    observer.roundTrip(this.#peer, this.#roundTripMs / 1000);
    this.#reportDueMs = nowMs + (this.#isHealthy ? REPORT_MS : REPORT_UNHEALTHY_MS);
  }
}

const NO_BODY = new Uint8Array(0);

/** Returns the peer's Unix time in milliseconds. Throws for a malformed or unhealthy response. */
function remoteTime(text: string): number {
  const health = JSON.parse(text) as { readonly OK?: unknown; readonly Now?: unknown } | null;
  const now = typeof health?.Now === 'string' ? Date.parse(health.Now) : Number.NaN;
  if (health?.OK !== true || Number.isNaN(now))
    throw new Error('peer did not report itself healthy');
  return now;
}
