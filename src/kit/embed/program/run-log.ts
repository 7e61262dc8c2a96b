/**
 * Follows the log of one run of a member, and keeps what it says about the member's state. Unlike a
 * status request, the log needs no quorum or login, and can be read synchronously.
 */

import { closeSync, fstatSync, openSync, readSync } from 'node:fs';
import { StringDecoder } from 'node:string_decoder';
import type { ClusterId, MemberId } from '../../../base/types.ts';
import { MIN_CLUSTER_VERSION } from '../../../base/version.ts';
import type { RaftStatus } from '../group/host.ts';
import type { LoggedLine } from '../group/server-logs.ts';
import { endOf } from './program.ts';

const LINES_KEPT = 200;
const LINE_LENGTH_MAX = 1024 * 1024;
const chunk = Buffer.alloc(64 * 1024);

/** The Raft library logs each change of the leader in one of these three forms. */
const LEADER_CHANGE =
  /^raft\.node: \w+ (?:lost leader \w+|(?:elected leader|changed leader from \w+ to) (\w+)) at term (\d+)/;

export class RunLog implements RaftStatus {
  memberId: MemberId | null = null;
  clusterId: ClusterId | null = null;
  lead: MemberId | null = null;
  term = 0;
  /** The log does not tell it. */
  readonly commit = 0;
  /** The host sets it from the member list. */
  isLearner = false;
  isListening = false;
  isServing = false;
  hasClusterVersion = false;
  isRemoved = false;
  readonly #onLine: (line: LoggedLine) => void;
  readonly #decoder = new StringDecoder();
  readonly #lines: string[] = [];
  #file: number | null;
  #position: number;
  #partial = '';

  /** Begins at the current end of the file, which earlier runs have written too. */
  constructor(path: string, onLine: (line: LoggedLine) => void) {
    this.#file = openSync(path, 'a+', 0o600);
    this.#position = fstatSync(this.#file).size;
    this.#onLine = onLine;
  }

  get isLeader(): boolean {
    return this.lead !== null && this.lead === this.memberId;
  }

  /** The end of the log, without the stack frames of a panic, which would hide its cause. */
  get end(): string {
    return endOf([...this.#lines, this.#partial]);
  }

  /** Reads what has been logged since the last call. */
  update(): this {
    while (this.#file !== null) {
      const length = readSync(this.#file, chunk, { position: this.#position });
      if (length === 0) break;
      this.#position += length;
      const lines = (this.#partial + this.#decoder.write(chunk.subarray(0, length))).split('\n');
      this.#partial = (lines.pop() ?? '').slice(0, LINE_LENGTH_MAX);
      for (const text of lines) this.#take(parse(text));
    }
    return this;
  }

  close(): void {
    this.update();
    if (this.#file !== null) closeSync(this.#file);
    this.#file = null;
  }

  #take(line: LoggedLine): void {
    const { text, msg, fields } = line;
    const isFrame = /^(\t|created by |[\w./]+\.[\w.*()]+\(.*\)$)/.test(text);
    if (!isFrame && this.#lines.push(text) > LINES_KEPT) this.#lines.shift();
    this.memberId ??= idOf<MemberId>(fields['local-member-id']);
    if (msg.startsWith('published local member')) this.clusterId = idOf(fields['cluster-id']);
    const change = LEADER_CHANGE.exec(msg);
    if (change !== null) {
      this.lead = idOf(change[1]);
      this.term = Number(change[2]);
    }
    this.isListening ||= msg === 'now serving peer/client/metrics';
    this.isServing ||= msg.startsWith('serving client traffic');
    this.isRemoved ||= text.includes('has been permanently removed from the cluster');
    if (msg === 'enabled capabilities for version') {
      this.hasClusterVersion = !MIN_CLUSTER_VERSION.startsWith(`${fields['cluster-version']}.`);
    }
    this.#onLine(line);
  }
}

/** A line that is not JSON, such as one of a panic, counts as an error. */
function parse(text: string): LoggedLine {
  try {
    const { level, msg, ...fields } = JSON.parse(text);
    const isKnown = ['debug', 'info', 'warn', 'error'].includes(level);
    return { text, level: isKnown ? level : 'fatal', msg: String(msg), fields };
  } catch {
    return { text, level: 'error', msg: text, fields: {} };
  }
}

function idOf<Id extends bigint>(hex: unknown): Id | null {
  return typeof hex === 'string' && /^[\da-f]+$/.test(hex) ? (BigInt(`0x${hex}`) as Id) : null;
}
