/**
 * Maps the control API's URL paths to stores and clusters, and to the links and faults they own.
 */

import { must } from '../../base/assert.ts';
import type { Fault } from '../../base/fault.ts';
import { ScopedCalls } from '../embed/calls/controls.ts';
import type { EtcdCluster } from '../embed/cluster.ts';
import { type Etcd, MemberHandle } from '../embed/member.ts';
import { execute, type Objects } from '../embed/remote/operations.ts';
import { StoreHandle } from '../embed/store-handle.ts';
import { UnhitFaultError } from '../embed/unhit-fault-error.ts';
import { checkEffect } from './checks.ts';
import { ControlError } from './errors.ts';
import { argumentsOf, DESCRIPTIONS, RESOURCES, type Resource, type Route } from './routes.ts';

/**
 * The maximum number of links and faults per store or cluster. To make room for a new fault, the
 * registry may forget one that has affected traffic and has been cleared.
 */
export type Limits = Readonly<Record<'link' | 'fault', number>>;

/** A store or cluster. */
interface Owner {
  readonly etcd: Etcd | EtcdCluster;
  readonly owned: Set<Entry>;
  isClosed: boolean;
}

interface Entry {
  readonly resource: Resource;
  readonly path: string;
  readonly object: object;
  readonly owner: Owner;
  /** The request that created this link or fault. It is empty for a store or cluster. */
  readonly cause: string;
}

export class Registry {
  readonly #kit: Objects['kit'];
  readonly #limits: Limits;
  readonly #entries = new Map<string, Entry>();
  readonly #idPrefix: string;
  #lastId = 0;
  #isClosed = false;

  constructor(kit: Objects['kit'], limits: Limits, idPrefix: string) {
    this.#idPrefix = idPrefix;
    this.#kit = kit;
    this.#limits = limits;
  }

  /** Registers a cluster that was started elsewhere, and returns its path. */
  adopt(cluster: EtcdCluster): string {
    return this.#addOwner('cluster', cluster).path;
  }

  /** Executes a validated request, and returns the body of the response. */
  async call(route: Route, [id = '', member]: string[], body: Record<string, unknown>) {
    const { resource, name, operation, result } = route;
    const args = argumentsOf(route, body);
    if (resource === null) return this.#start(result, () => execute('kit', this.#kit, name, args));
    const entry = this.#find(resource, id, member);
    if (name === 'get') return describe(entry);
    checkEffect(name, entry.object, body);
    const run = () => execute(RESOURCES[resource].kind, entry.object, name, args);
    if (name === 'close') return this.#close(entry, run);
    const { returns, toJson = (value) => value } = operation;
    if (returns !== undefined) return { [returns[0]]: toJson((await run()) as never) };
    if (operation.creates === undefined) {
      await run();
      checkOpen(entry.owner);
      return describe(entry);
    }
    const cause = `${entry.path}/${name} ${JSON.stringify(body)}`;
    if (operation.isOutage) return this.#takeDown(entry, cause, run);
    if (result === 'link' || result === 'fault' || result === 'hold') {
      return this.#own(result, entry.owner, cause, run);
    }
    return result === 'member' ? describe(memberOf(entry, await run())) : this.#start(result, run);
  }

  /** Closes all that is still open, and then throws if one of its faults has tested nothing. */
  async close(): Promise<void> {
    this.#isClosed = true;
    const owners = new Set([...this.#entries.values()].map(({ owner }) => owner));
    this.#entries.clear();
    await closeAll([...owners].map(({ etcd }) => etcd));
  }

  #find(resource: Resource, id: string, member?: string): Entry {
    if (member !== undefined) {
      const cluster = this.#find('cluster', id);
      return memberOf(cluster, (cluster.object as EtcdCluster).member(member));
    }
    const path = pathOf(resource, id);
    const entry = this.#entries.get(path);
    if (entry === undefined) throw new ControlError(404, `${path} is closed or never existed`);
    return entry;
  }

  async #start(resource: Resource, start: () => Promise<Owner['etcd']>) {
    const etcd = await start();
    if (!this.#isClosed) return describe(this.#addOwner(resource, etcd));
    await etcd.close();
    throw new ControlError(409, 'the control API is shutting down');
  }

  async #own(
    resource: 'link' | 'fault' | 'hold',
    owner: Owner,
    cause: string,
    create: () => object,
  ) {
    const kind = countedAs(resource);
    const others = [...owner.owned].filter((entry) => countedAs(entry.resource) === kind);
    if (others.length >= this.#limits[kind]) {
      const spent = others.find(isSpent);
      if (spent === undefined) {
        throw new ControlError(429, `a store or cluster has at most ${others.length} ${kind}s`);
      }
      this.#forget(spent);
    }
    const object = await create();
    checkOpen(owner);
    const entry = this.#add({ resource, object, owner, cause });
    owner.owned.add(entry);
    return describe(entry);
  }

  /** Runs a stop, crash or restart, and adds the path of its fault to the response. */
  async #takeDown(entry: Entry, cause: string, run: () => Promise<Fault | MemberHandle>) {
    let described = entry;
    const fault = await this.#own('fault', entry.owner, cause, async () => {
      const result = await run();
      if (!(result instanceof MemberHandle)) return result;
      described = memberOf(entry, result);
      return result.outage;
    });
    return { ...describe(described), outage: fault['path'] };
  }

  async #close(entry: Entry, close: () => Promise<void>) {
    const { owner } = entry;
    const isOwner = entry.object === owner.etcd;
    owner.isClosed ||= isOwner;
    this.#forget(entry);
    // Remove the paths of a closing store's links and faults, but keep them in `owner.owned`: the
    // response lists the faults that never affected anything.
    if (isOwner) for (const { path } of owner.owned) this.#entries.delete(path);
    await close();
    return describe(entry);
  }

  #addOwner(resource: Resource, etcd: Owner['etcd']): Entry {
    const owner = { etcd, owned: new Set<Entry>(), isClosed: false };
    return this.#add({ resource, object: etcd, owner, cause: '' });
  }

  #add(given: Omit<Entry, 'path'>): Entry {
    const entry = { ...given, path: pathOf(given.resource, `${this.#idPrefix}${++this.#lastId}`) };
    this.#entries.set(entry.path, entry);
    return entry;
  }

  #forget(entry: Entry): void {
    this.#entries.delete(entry.path);
    entry.owner.owned.delete(entry);
  }
}

/** Closes all of these, and then throws one error for all their faults that have tested nothing. */
export async function closeAll(all: readonly { close(): Promise<void> }[]): Promise<void> {
  const messages: string[] = [];
  const keep = (error: unknown): void => {
    if (!(error instanceof UnhitFaultError)) throw error;
    messages.push(error.message);
  };
  await Promise.all(all.map((one) => one.close().catch(keep)));
  if (messages.length > 0) throw new UnhitFaultError(messages.join('\n'));
}

/** Fails an operation whose store was closed meanwhile, since it may be incomplete. */
function checkOpen({ isClosed }: Owner): void {
  if (isClosed) throw new ControlError(404, 'the store or cluster is closed');
}

function pathOf(resource: Resource, id: string): string {
  return RESOURCES[resource].path.replace('{id}', () => id);
}

function memberOf(cluster: Entry, member: Etcd): Entry {
  const path = `${cluster.path}/members/${member.name}`;
  return { ...cluster, resource: 'member', path, object: member };
}

/** Returns the kind whose limit applies to `resource`. A hold counts as a fault. */
function countedAs<R extends Resource>(resource: R | 'hold'): R | 'fault' {
  return resource === 'hold' ? 'fault' : resource;
}

const faultOf = ({ object }: Entry): Fault => object as Fault;

function isSpent(entry: Entry): boolean {
  return (
    countedAs(entry.resource) === 'fault' && faultOf(entry).hits > 0 && !faultOf(entry).isActive
  );
}

/** Describes the faults of a store or cluster that have tested nothing. A skipped outage has no entry. */
function unhitFaultsOf({ owner, path }: Entry): Record<string, unknown>[] {
  const unhit = ScopedCalls.unhitFaultsOf(owner.etcd);
  const entries = new Map([...owner.owned].map((entry) => [entry.object, entry]));
  return unhit.faults.map((object) =>
    describe(
      entries.get(object) ?? {
        resource: 'fault',
        path,
        object,
        owner,
        cause: unhit.describe(object)?.text ?? '',
      },
    ),
  );
}

/** Builds a resource's response. Fields that are not computed here are read from the object. */
function describe(entry: Entry): Record<string, unknown> {
  const { resource, path, object, owner, cause } = entry;
  const { tls, username = null, password = null } = owner.etcd.connectOptions;
  const { caFile } = owner.etcd;
  const ca = typeof tls === 'object' ? (tls.ca ?? null) : null;
  const unhitFaults = object === owner.etcd ? unhitFaultsOf(entry) : [];
  const message = ScopedCalls.unhitFaultsOf(owner.etcd).describe(faultOf(entry))?.message ?? null;
  const ignoresUnhitFaults = StoreHandle.ignoresUnhitFaults(owner.etcd);
  const verdict = { unhitFaults, ignoresUnhitFaults, message };
  const known = { path, cause, ca, caFile, username, password, ...verdict };
  const names = must(DESCRIPTIONS[resource].required, 'a description has fields');
  return Object.fromEntries(
    names.map((name) => [name, Reflect.get(name in known ? known : object, name)]),
  );
}
