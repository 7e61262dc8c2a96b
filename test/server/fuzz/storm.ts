/** The attacker's process: rounds of the attacks it was told of, from one seed, for a while. */

import { readdirSync, readFileSync } from 'node:fs';
import { setPriority } from 'node:os';
import { join } from 'node:path';
import { Prng } from '../../compat/random.ts';
import type { Attack, AttackContext, PeerTarget } from './attack.ts';
import { halfOpen, slowHandshakes, tlsGarbage, tlsInside } from './connections.ts';
import * as hostile from './hostile.ts';
import { bursts, gateway, requests, slowRequests, webSockets } from './http1.ts';
import { crowds, deafReaders, floods, frames, grpc, headerBombs, slowFrames } from './http2.ts';
import { Messages } from './messages.ts';
import { dials, peerRequests, posts, states, streams } from './peers.ts';
import type { Door } from './wire.ts';
import { pause } from './wire.ts';

export interface Target {
  readonly attacks: Readonly<Record<string, Attack>>;
  /** What comes before them, once. */
  readonly prepare?: Attack;
  readonly hasPeers: boolean;
  readonly tls: 'never' | 'always' | 'either';
  /** Between rounds, milliseconds. */
  readonly restMs: number;
  /** The longest that the well-behaved client may wait. Default: an election timeout. */
  readonly waitMsMax?: number;
}

export const TARGETS: Readonly<Record<string, Target>> = {
  http2: { attacks: { frames, grpc, headerBombs, slowFrames }, ...lone(20) },
  floods: { attacks: { floods, crowds, deafReaders }, ...lone(200) },
  http1: { attacks: { requests, gateway, webSockets, slowRequests }, ...lone(20) },
  // A client may wait for one time slice of each of the 300 connections, as docs/reference/limits.md
  // says. That has taken up to 2.3 s on a busy machine. The limit is etcdctl's default timeout.
  bursts: { attacks: { bursts }, ...lone(20), waitMsMax: 5000 },
  hostile: { attacks: hostile.ATTACKS, prepare: hostile.fill, ...lone(50) },
  connections: { attacks: { halfOpen, tlsGarbage }, ...lone(200) },
  handshakes: {
    attacks: { halfOpen, slowHandshakes, tlsGarbage, tlsInside },
    ...lone(100),
    tls: 'always',
  },
  peers: {
    attacks: { posts, peerRequests, states, dials, streams },
    hasPeers: true,
    tls: 'never',
    restMs: 20,
  },
};

function lone(restMs: number): Pick<Target, 'hasPeers' | 'tls' | 'restMs'> {
  return { hasPeers: false, tls: 'either', restMs };
}

/** A target by its name, or one attack of it: `hostile/leases`. */
export function targetOf(text: string): Target {
  const [name = '', attack] = text.split('/');
  const target = TARGETS[name];
  if (target === undefined) throw new Error(`targets are ${Object.keys(TARGETS).join(', ')}`);
  if (attack === undefined) return target;
  const one = target.attacks[attack];
  if (one === undefined) throw new Error(`${name} has ${Object.keys(target.attacks).join(', ')}`);
  return { ...target, attacks: { [attack]: one } };
}

export interface StormOptions {
  readonly root: string;
  readonly target: string;
  readonly seed: number;
  readonly seconds: number;
  readonly client: Door;
  readonly peer: PeerTarget;
  readonly token: string | null;
}

/** Inputs sent, by attack. */
export type Counts = Record<string, number>;

const ROUND_MS_MAX = 30_000;
/** The member comes first, and on a busy machine there is still an attack. */
const ATTACKER_PRIORITY = 5;

export async function storm(options: StormOptions): Promise<Counts> {
  const { root, client, peer, token } = options;
  const { attacks, prepare, restMs } = targetOf(options.target);
  const messages = new Messages(root);
  const corpus = readCorpus(root);
  const counts: Counts = {};
  const about = { messages, client, peer, corpus, token };
  await prepare?.({ random: new Prng(options.seed), ...about });
  setPriority(ATTACKER_PRIORITY);
  const until = performance.now() + options.seconds * 1000;
  for (let round = 0; performance.now() < until; round++) {
    // Each round has a seed of its own, so that one can be played again alone.
    const random = new Prng(options.seed * 100_000 + round);
    const name = random.pick(Object.keys(attacks));
    const context: AttackContext = { random, ...about };
    const sent = await Promise.race([
      (attacks[name] as Attack)(context),
      pause(ROUND_MS_MAX).then(() => 0),
    ]);
    counts[name] = (counts[name] ?? 0) + sent;
    await pause(restMs);
  }
  return counts;
}

/** Files of hexadecimal lines; what follows a `#` says what the line is. */
function readCorpus(root: string): ReadonlyMap<string, readonly Buffer[]> {
  const dir = join(root, 'test/server/fuzz/corpus');
  const read = (file: string): Buffer[] =>
    readFileSync(join(dir, file), 'utf8')
      .split('\n')
      .map((line) => line.replace(/#.*/, '').trim())
      .filter((line) => line !== '')
      .map((line) => Buffer.from(line, 'hex'));
  return new Map(readdirSync(dir).map((file) => [file.replace(/\.hex$/, ''), read(file)]));
}
