// The operator's record of the hosts and their settings. Its methods only write down commands, so
// a sequence becomes the same plan whatever the servers do.
import { hash } from 'node:crypto';
import { must } from '../../../src/base/assert.ts';
import {
  CLIENT_PORT,
  type Command,
  FORMS,
  type Form,
  PEER_PORT,
  type Settings,
  type Start,
} from './commands.ts';
import { type Mistake, mistakenStart } from './mistakes.ts';

/** What stays the same through a sequence. */
export interface Traits {
  /** Certificates on both ports, and a root password, as in Pigsty. */
  readonly isSecure: boolean;
  readonly hasWalDir: boolean;
  /** The log is short, so that a member that joins or lags needs a snapshot. */
  readonly hasShortLog: boolean;
  /** Members of etcd-node use `ext-join`. Those of Go's etcd are still added by hand. */
  readonly hasExtJoin: boolean;
  /** Seeds the choices that the operator tends to make in the same way each time. */
  readonly habits: number;
}

/** What differs between the programs under test. */
export interface Manual {
  readonly knowsExtJoin: boolean;
  /** The manual of 0.12.0 leaves the survivor of a lost quorum running. */
  readonly restartsSurvivor: boolean;
}

export interface Member {
  /** Also the name of its working directory. */
  readonly name: string;
  host: number;
  form: Form;
  /** Its settings, other than those that follow from its name, its host and the traits. */
  settings: Settings;
}

export const HOSTS = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10];

export class Site {
  readonly traits: Traits;
  readonly manual: Manual;
  members: Member[] = [];
  readonly backups: string[] = [];
  /** The hosts that run an unrelated etcd. */
  readonly reused = new Set<number>();
  /** The hosts on which a member has run. */
  readonly used = new Set<number>();
  token = 'etcd-cluster';
  /** Whether the mistake of some step has changed a command. */
  hasErred = false;
  #commands: Command[] = [];
  #seed = 0;
  #mistake: Mistake | undefined;
  #firstStarted: Member | undefined;
  #tokens = 0;
  /** The names of the members that have been started, and not stopped since. */
  readonly #running = new Set<string>();

  constructor(traits: Traits, manual: Manual) {
    this.traits = traits;
    this.manual = manual;
  }

  /** Returns the commands of one step. */
  record(seed: number, mistake: Mistake | undefined, procedure: () => void): Command[] {
    this.#commands = [];
    this.#seed = seed;
    this.#mistake = mistake;
    this.#firstStarted = undefined;
    procedure();
    return this.#commands;
  }

  run(...commands: Command[]): void {
    this.#commands.push(...commands);
  }

  /** A choice depends only on the step and on `what`, so it stays when other steps are left out. */
  chance(what: string, percent: number): boolean {
    return numberOf(this.#seed, what) % 100 < percent;
  }

  pick<T>(what: string, choices: readonly T[]): T {
    return must(choices[numberOf(this.#choiceSeed(what), what) % choices.length], what);
  }

  /** Sorts hosts by the operator's preference for this purpose. */
  ranked(what: string, hosts: readonly number[]): number[] {
    const rank = (host: number) => numberOf(this.#choiceSeed(what), `${what} ${host}`);
    return hosts.toSorted((a, b) => rank(a) - rank(b));
  }

  pickMember(what: string): Member {
    const hosts = this.members.map(({ host }) => host);
    const [first] = this.ranked(what, hosts);
    return must(this.members[hosts.indexOf(first ?? 0)], what);
  }

  #choiceSeed(what: string): number {
    return this.chance(`habit ${what}`, 70) ? this.traits.habits : this.#seed;
  }

  /** Whether the operator makes this mistake now. */
  errs(mistake: Mistake): boolean {
    this.hasErred ||= this.#mistake === mistake;
    return this.#mistake === mistake;
  }

  get usesExtJoin(): boolean {
    return this.traits.hasExtJoin && this.manual.knowsExtJoin;
  }

  /** The hosts that had a member, and run nothing now. */
  get freed(): number[] {
    const isFree = (host: number) => this.members.every((member) => member.host !== host);
    return [...this.used].filter((host) => isFree(host) && !this.reused.has(host));
  }

  /** Finds a host without a member, and clears it of any unrelated etcd. */
  takeHost(taken: readonly number[] = []): number {
    const busy = [...taken, ...this.members.map(({ host }) => host)];
    const free = HOSTS.filter((host) => !busy.includes(host));
    const fresh = this.chance('a new host', 50) ? free.find((one) => !this.used.has(one)) : null;
    const host = must(fresh ?? free[0], 'a host is free');
    if (this.reused.delete(host)) {
      const name = `other${host}`;
      this.run({ do: 'stop', names: [name], signal: 'SIGTERM' }, { do: 'wipe', paths: [name] });
    }
    this.used.add(host);
    return host;
  }

  /** Adds a member to the record. It is named after its host, unless a member that has moved is. */
  newMember(host = this.takeHost()): Member {
    const names = [host, ...HOSTS].map((number) => `s${number}`);
    const name = names.find((one) => this.members.every((member) => member.name !== one));
    const form = this.pick('form', FORMS);
    const member = { name: must(name, 'a name is free'), host, form, settings: {} };
    this.members.push(member);
    return member;
  }

  othersOf(member: Member): Member[] {
    return this.members.filter((other) => other !== member);
  }

  newToken(): string {
    return `token-${++this.#tokens}`;
  }

  clientUrl({ host }: Pick<Member, 'host'>): string {
    return `${this.traits.isSecure ? 'https' : 'http'}://127.0.0.${host}:${CLIENT_PORT}`;
  }

  peerUrl({ host }: Pick<Member, 'host'>): string {
    return `${this.traits.isSecure ? 'https' : 'http'}://127.0.0.${host}:${PEER_PORT}`;
  }

  /** The value of `initial-cluster` for the present members. */
  get list(): string {
    return this.members.map((member) => `${member.name}=${this.peerUrl(member)}`).join();
  }

  /** Writes a member's settings for the present members, as a deployment tool's template does. */
  configure(member: Member, state: 'new' | 'existing'): void {
    member.settings = {
      'initial-cluster': this.list,
      'initial-cluster-state': state,
      'initial-cluster-token': this.token,
      ...(this.usesExtJoin && state === 'new' && { 'ext-join-may-found': true }),
    };
    this.updateExtJoin(member);
  }

  updateExtJoin(member: Member): void {
    if (!this.usesExtJoin) return;
    member.settings = {
      ...member.settings,
      'ext-join': this.members.map((one) => this.clientUrl(one)).join(),
      ...(this.traits.isSecure && { 'ext-join-user-file': '../root-user' }),
    };
  }

  start(member: Member, role: Start['role'] = 'member', directory = member.name): void {
    const { form } = member;
    const url = this.clientUrl(member);
    const settings = this.#settingsOf(member);
    const sound: Start = { do: 'start', name: directory, url, form, settings, flags: {}, role };
    this.#firstStarted ??= member;
    const isHit = member === this.#firstStarted || this.chance('the mistake is on all', 50);
    const mistaken = isHit && role !== 'unrelated' ? mistakenStart(this.#mistake, sound) : null;
    this.hasErred ||= mistaken !== null;
    const isForced = mistaken?.settings['force-new-cluster'] === true;
    if (isForced && !this.#hasQuorumWithout(member)) this.run({ do: 'risk', name: member.name });
    this.run(mistaken === null ? sound : { ...mistaken, corrected: sound });
    this.#running.add(directory);
  }

  #hasQuorumWithout(member: Member): boolean {
    const running = this.othersOf(member).filter(({ name }) => this.#running.has(name));
    return 2 * running.length > this.members.length;
  }

  editFile(member: Member): void {
    if (member.form !== 'file') return;
    this.run({ do: 'edit', name: member.name, settings: this.#settingsOf(member) });
  }

  #settingsOf(member: Member): Settings {
    const { isSecure, hasWalDir, hasShortLog } = this.traits;
    const files = { 'cert-file': 'host.crt', 'key-file': 'host.key', 'trusted-ca-file': 'ca.crt' };
    const tls = Object.entries(files).flatMap(([name, file]) => [
      [name, `../${file}`],
      [`peer-${name}`, `../${file}`],
    ]);
    return {
      name: member.name,
      'data-dir': 'data',
      ...(hasWalDir && { 'wal-dir': 'wal' }),
      'listen-client-urls': this.clientUrl(member),
      'advertise-client-urls': this.clientUrl(member),
      'listen-peer-urls': this.peerUrl(member),
      'initial-advertise-peer-urls': this.peerUrl(member),
      ...(hasShortLog && { 'snapshot-count': 20, 'snapshot-catchup-entries': 5 }),
      ...(isSecure && { ...Object.fromEntries(tls), 'bcrypt-cost': 4 }),
      ...member.settings,
    };
  }

  stop(members: readonly Member[], signal = this.signal): void {
    const names = members.map(({ name }) => name);
    for (const name of names) this.#running.delete(name);
    this.run({ do: 'stop', names, signal });
  }

  get signal(): NodeJS.Signals {
    return this.chance('a crash', 50) ? 'SIGKILL' : 'SIGTERM';
  }

  wipe(members: readonly Member[]): void {
    if (members.length > 0) this.run({ do: 'wipe', paths: members.map(({ name }) => name) });
  }

  /** Runs `etcdctl member` through the members other than `member`, or through it if it is alone. */
  changeMember(member: Member, args: readonly string[], isDoneIf?: string): void {
    const through = this.members.length > 1 ? this.othersOf(member) : [member];
    this.run({
      do: 'etcdctl',
      endpoints: through.map((one) => this.clientUrl(one)),
      args: ['member', ...args],
      peerUrl: this.peerUrl(member),
      ...(isDoneIf !== undefined && { isDoneIf }),
    });
  }

  check(peerUrls = this.members.map((member) => this.peerUrl(member))): void {
    this.run({ do: 'check', peerUrls });
  }
}

function numberOf(seed: number, what: string): number {
  return hash('sha256', `${seed} ${what}`, 'buffer').readUInt32BE();
}
