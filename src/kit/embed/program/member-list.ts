/** Asks a member for its member list at its peer port, which needs no quorum and no login. */

import { get, type IncomingMessage } from 'node:http';
import { text } from 'node:stream/consumers';
import type { MemberId } from '../../../base/types.ts';

export type MemberList = readonly { readonly id: MemberId; readonly isLearner?: boolean }[];

const SILENCE_MS_MAX = 2000;

export async function fetchMembers(peerUrl: string): Promise<MemberList> {
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    const request = get(`${peerUrl}/members`, { agent: false, timeout: SILENCE_MS_MAX }, resolve);
    request.on('error', reject).on('timeout', () => request.destroy());
  });
  // An ID has 64 bits, which a number cannot hold.
  const list: MemberList | null = JSON.parse(
    await text(response),
    (name, value, context?: { source: string }) =>
      name === 'id' ? BigInt(context?.source ?? value) : value,
  );
  // Go writes null for the empty list of a member that has not yet applied its log.
  return list ?? [];
}
