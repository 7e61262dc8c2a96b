// Runs an etcdctl with arguments, input and output as latin1, one character for each byte. Node
// cannot pass such arguments, so bash does.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { onTestFinished } from 'vitest';
import type { EtcdClient } from '../../src/client/client.ts';

export const OUR_CTL = [process.execPath, join(import.meta.dirname, '../../dist/etcdctl.js')];

export interface CtlInput {
  readonly stdin?: string;
  /** Variables, each as `NAME=value`. */
  readonly env?: readonly string[];
  /** Leaves the input open, and interrupts the command once its output includes this. */
  readonly until?: string;
}

export function utf8(text: string): string {
  return Buffer.from(text).toString('latin1');
}

export function escaped(bytes: string): string {
  return Buffer.from(bytes, 'latin1').toString('hex').replace(/../g, '\\x$&');
}

/** Starts the command. `ended` resolves with its exit code and output. */
export function startCtl(words: readonly string[], { stdin = '', env = [], until }: CtlInput = {}) {
  const line = [...env, ...words].map((word) => `$'${escaped(word)}'`).join(' ');
  const child = spawn('bash', ['--norc', '-c', `exec env ${line}`], {
    env: { PATH: process.env['PATH'] },
  });
  onTestFinished(() => void child.kill('SIGKILL'));
  let out = '';
  let err = '';
  child.stdout.setEncoding('latin1').on('data', (text: string) => {
    out += text;
    if (until !== undefined && out.includes(until) && !child.killed) child.kill('SIGINT');
  });
  child.stderr.setEncoding('latin1').on('data', (text: string) => {
    err += text;
  });
  // A command may exit without reading its input.
  child.stdin.on('error', () => undefined).write(stdin, 'latin1');
  if (until === undefined) child.stdin.end();
  return { child, ended: once(child, 'close').then(([code]) => ({ code, out, err })) };
}

export async function pairsOf(client: EtcdClient): Promise<Map<string, string>> {
  const latin1 = (bytes: Uint8Array): string => Buffer.from(bytes).toString('latin1');
  const pairs = new Map<string, string>();
  for await (const { keyBytes, bytes } of client.range({ prefix: '' })) {
    pairs.set(latin1(keyBytes), latin1(bytes));
  }
  return pairs;
}
