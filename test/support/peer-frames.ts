// Streams captured from etcd 3.4.23 (members m1 and m3 of three), and their decoders.
import { readFileSync } from 'node:fs';
import type { MemberId } from '../../src/base/types.ts';
import {
  AppendDecoder,
  type FrameDecoder,
  MessageDecoder,
  type OnFrame,
} from '../../src/peer/frames.ts';
import type { Message } from '../../src/raft/messages.ts';

export const M1 = 0x76289e71d0434b15n as MemberId;
export const M3 = 0x32bcf7f20105f8d3n as MemberId;

export function fixture(name: string): Buffer {
  return readFileSync(new URL(`../fixtures/peer/${name}.bin`, import.meta.url));
}

/** Decodes `bytes` in chunks of `step` bytes, and returns all messages. */
export function decoded(
  make: (onFrame: OnFrame) => FrameDecoder,
  bytes: Buffer,
  step = bytes.length,
): (Message | null)[] {
  const messages: (Message | null)[] = [];
  const decoder = make((message) => messages.push(message));
  for (let at = 0; at < bytes.length; at += step) decoder.push(bytes.subarray(at, at + step));
  return messages;
}

export const messageDecoder = (onFrame: OnFrame) => new MessageDecoder(onFrame);
export const appendDecoder = (from: MemberId, to: MemberId) => (onFrame: OnFrame) =>
  new AppendDecoder({ from, to }, onFrame);
