/**
 * Emulates each node's watchdog. Patroni's `testing` driver writes to a named pipe what it would
 * tell a device: "Ctimeout=N\n", "1" as a keepalive, and "V" to disarm it.
 */

import { execFile } from 'node:child_process';
import { chownSync, closeSync, constants, openSync, readSync, statSync } from 'node:fs';
import { resolve } from 'node:path';
import { promisify } from 'node:util';
import { errorCode } from '../../base/errors.ts';
import { configOf, type Directory, labError } from '../config/directory.ts';
import { watchdogModeOf } from '../config/features.ts';
import type { User } from './user.ts';

const POLL_MS = 100;
const TOOL_MS_MAX = 60_000;
/** The capacity of a pipe, so one read empties it and splits no message. */
const READ_BYTES = 65_536;

interface Device {
  readonly file: number;
  timeoutMs: number;
  /** When the watchdog fires. Infinity while it is disarmed. */
  expiresMs: number;
}

export class Watchdogs {
  readonly #devices = new Map<string, Device>();
  readonly #buffer = Buffer.allocUnsafe(READ_BYTES);
  readonly #onExpiry: (node: string) => void;
  #timer: NodeJS.Timeout | undefined;

  constructor(onExpiry: (node: string) => void) {
    this.#onExpiry = onExpiry;
  }

  /** Creates the node's watchdog before Patroni starts. Safety: throws for a real device. */
  async attach(lab: Directory, node: string, user: User | null): Promise<void> {
    const { mode, driver, device = '/dev/watchdog' } = configOf(lab, node).watchdog ?? {};
    if (watchdogModeOf(mode) === 'off') return;
    const path = resolve(lab.folder, device);
    const stats = statSync(path, { throwIfNoEntry: false });
    if (stats?.isFIFO() === false) {
      throw labError(`${device} could reset this machine: set watchdog.mode to off in ${node}.yml`);
    }
    if (driver !== 'testing' || !path.startsWith(`${lab.folder}/`)) return;
    if (this.#devices.has(node)) return;
    if (stats === undefined) {
      await promisify(execFile)('mkfifo', ['-m', '600', path], { timeout: TOOL_MS_MAX });
      if (user !== null) chownSync(path, user.uid, user.gid);
    }
    const file = openSync(path, constants.O_RDONLY | constants.O_NONBLOCK);
    this.#devices.set(node, { file, timeoutMs: Infinity, expiresMs: Infinity });
    this.#timer ??= setInterval(() => this.#poll(), POLL_MS);
  }

  isArmed(node: string): boolean {
    const device = this.#devices.get(node);
    if (device !== undefined) this.#read(device);
    return Number.isFinite(device?.expiresMs);
  }

  /** Disarms the node's watchdog, as a loss of power would. */
  disarm(node: string): void {
    const device = this.#devices.get(node);
    if (device === undefined) return;
    this.#read(device);
    device.expiresMs = Infinity;
  }

  close(): void {
    clearInterval(this.#timer);
    for (const { file } of this.#devices.values()) closeSync(file);
    this.#devices.clear();
  }

  /** Fires expired watchdogs. Reads keepalives first, so that a pause of the lab resets no node. */
  #poll(): void {
    for (const [node, device] of this.#devices) {
      this.#read(device);
      if (performance.now() < device.expiresMs) continue;
      device.expiresMs = Infinity;
      this.#onExpiry(node);
    }
  }

  #read(device: Device): void {
    let length = 0;
    try {
      length = readSync(device.file, this.#buffer);
    } catch (error) {
      if (errorCode(error) !== 'EAGAIN') throw error;
    }
    const text = this.#buffer.toString('latin1', 0, length);
    for (const [message, timeout] of text.matchAll(/Ctimeout=(\d+)\n|./g)) {
      if (timeout !== undefined) device.timeoutMs = 1000 * Number(timeout);
      device.expiresMs = message === 'V' ? Infinity : performance.now() + device.timeoutMs;
    }
  }
}
