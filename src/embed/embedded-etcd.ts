/** The `Etcd` handle of one host. It stays valid across restarts and resets. */

import { must } from '../base/assert.ts';
import type { Fault } from '../base/fault.ts';
import { hexId, type MemberId } from '../base/types.ts';
import type { EtcdClient } from '../client/client.ts';
import type { ConnectOptions } from '../client/connection.ts';
import type { Text } from '../client/pairs.ts';
import type { WatchEvent } from '../client/watch.ts';
import type { MemberStep } from '../cluster/member-changes.ts';
import { ValueError } from '../config/go-text.ts';
import type { Member } from '../member/member.ts';
import type { Registry } from '../metrics/prom-registry.ts';
import type { CallFault } from './faults/calls.ts';
import type { DiskFault } from './faults/disk.ts';
import type { Group } from './group/group.ts';
import type { Host } from './group/host.ts';
import { type LegacyServices, legacyServices } from './legacy-services.ts';
import type { ClientLink, LinkOptions } from './link.ts';
import type { Etcd, MembershipStep } from './member.ts';
import { type Difference, differences, dumpOf, type SeedValue } from './state/contents.ts';
import { withLocalClient } from './state/local-client.ts';

export class EmbeddedEtcd implements Etcd {
  readonly name: string;
  readonly #group: Group;
  readonly #host: Host;
  /** Created on first use, which keeps it out of the start time. */
  #client: EtcdClient | null = null;
  /** The member with which the client was closed. Its successor gets a new client. */
  #closedWith: Member | null = null;

  constructor(group: Group, host: Host) {
    this.name = host.name;
    this.#group = group;
    this.#host = host;
  }

  get group(): Group {
    return this.#group;
  }

  get member(): Member {
    return must(this.#host.latest, 'the member has started');
  }

  get memberId(): string {
    return hexId(this.member.memberId);
  }

  get clusterId(): string {
    return hexId(this.member.clusterId);
  }

  get clientUrls(): readonly string[] {
    return this.#host.clientUrls;
  }

  get peerUrls(): readonly string[] {
    return this.#host.peerUrls;
  }

  get isLeader(): boolean {
    return this.#host.running?.replica.isLeader === true;
  }

  get client(): EtcdClient {
    const { running } = this.#host;
    if (this.#closedWith !== null && running !== null && running !== this.#closedWith) {
      this.#client = null;
      this.#closedWith = null;
    }
    this.#client ??= this.#group.connect(this.clientUrls);
    if (this.#closedWith !== null) void this.#client.close();
    return this.#client;
  }

  get connectOptions(): ConnectOptions {
    return this.#group.connectOptions;
  }

  get caFile(): string | null {
    return this.#group.certificate?.files.certFile ?? null;
  }

  get services(): LegacyServices {
    return legacyServices(this.member.served);
  }

  advance(duration: string | number): Promise<void> {
    return this.#group.advance(duration);
  }

  fail(fault: CallFault = {}): Fault {
    this.#group.memberOf(this.#host);
    return this.#host.calls.add(fault);
  }

  disturbDisk(fault: DiskFault = {}): Fault {
    return this.#host.disk.set(fault);
  }

  pause(): Fault {
    this.#group.memberOf(this.#host);
    return this.#host.pause.begin();
  }

  link(options: LinkOptions = {}): Promise<ClientLink> {
    return this.#group.link(() => this.clientUrls, options);
  }

  heal(): void {
    this.#group.heal();
  }

  async fork(): Promise<Etcd> {
    const fork = await this.#group.fork(this.#host);
    return new EmbeddedEtcd(fork, must(fork.hosts[0], 'a host'));
  }

  reset(): Promise<void> {
    return this.#group.reset();
  }

  dump<Value extends SeedValue = string>(): Promise<Record<string, Value>> {
    return this.#read(dumpOf) as Promise<Record<string, Value>>;
  }

  history(key: Text): Promise<readonly WatchEvent[]> {
    return this.#read((client) => client.history(key));
  }

  diff(from: number, to?: number): Promise<Record<string, Difference>> {
    return this.#read((client) => differences(client, from, to));
  }

  async changeMembers(steps: readonly MembershipStep[]): Promise<readonly string[]> {
    const members = await this.#group.time.during(this.member.changeMembers(steps.map(stepOf)));
    await this.#group.time.during(this.#group.spread(this.member));
    return members.map(({ id }) => hexId(id));
  }

  metricsRegistry(): Promise<Registry> {
    return this.member.metricsRegistry();
  }

  async close(): Promise<void> {
    const group = this.#group;
    if (group.isCluster) await group.promptly(() => this.stop());
    else await Promise.all([this.closeClient(), group.close()]);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async stop(): Promise<void> {
    await Promise.all([this.closeClient(), this.#host.stop('alone')]);
  }

  async closeClient(): Promise<void> {
    this.#closedWith = this.member;
    await this.#client?.close();
  }

  #read<T>(read: (client: EtcdClient) => Promise<T>): Promise<T> {
    return this.#group.read(this.#host, (member) => withLocalClient(member, read));
  }
}

function stepOf(step: MembershipStep): MemberStep {
  const idOf = (hex: string): MemberId => {
    if (/^[0-9a-f]+$/i.test(hex)) return BigInt(`0x${hex}`) as MemberId;
    throw new ValueError(`invalid member ID ${hex}: expected hex, as in memberId`);
  };
  if ('remove' in step) return { remove: idOf(step.remove) };
  return 'promote' in step ? { promote: idOf(step.promote) } : step;
}
