// The flags that give a member process its name, data directory and addresses.
import { freePort } from './ports.ts';

export interface Address {
  readonly name: string;
  readonly url: string;
  readonly peerUrl: string;
  /** Default: `url`. */
  readonly advertisedUrl?: string;
  /** Default: `peerUrl`. */
  readonly advertisedPeerUrl?: string;
}

export interface MemberSettings extends Address {
  readonly dataDir: string;
  /** Default: this member alone. An empty string omits the flag, as discovery requires. */
  readonly initialCluster?: string;
}

/** A flag that follows these on the command line overrides them. */
export function memberFlags(member: MemberSettings): string[] {
  const { url, peerUrl, initialCluster = initialClusterOf([member]) } = member;
  return [
    `--name=${member.name}`,
    `--data-dir=${member.dataDir}`,
    `--listen-client-urls=${url}`,
    `--advertise-client-urls=${member.advertisedUrl ?? url}`,
    `--listen-peer-urls=${peerUrl}`,
    `--initial-advertise-peer-urls=${member.advertisedPeerUrl ?? peerUrl}`,
    ...(initialCluster === '' ? [] : [`--initial-cluster=${initialCluster}`]),
  ];
}

export function initialClusterOf(members: readonly Address[]): string {
  return members.map((one) => `${one.name}=${one.advertisedPeerUrl ?? one.peerUrl}`).join();
}

export async function freeUrl(scheme = 'http'): Promise<string> {
  return `${scheme}://127.0.0.1:${await freePort()}`;
}

export async function freeAddress(name = 'default', scheme = 'http'): Promise<Address> {
  return { name, url: await freeUrl(scheme), peerUrl: await freeUrl(scheme) };
}

/** For members m1, m2 and so on. Clusters that reuse the addresses get the same IDs. */
export function freeAddresses(count: number, scheme = 'http'): Promise<Address[]> {
  return Promise.all(Array.from({ length: count }, (_, i) => freeAddress(`m${i + 1}`, scheme)));
}
