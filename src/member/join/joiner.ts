/**
 * `--ext-join`: adds an empty member to its cluster, and replaces one whose data is beyond repair.
 * A replacement takes these steps, and a member that starts empty takes the last three:
 *
 * 1. Record the old ID. Without the record, its absence would mean that an operator removed it.
 * 2. Remove the old ID. This needs a quorum, so without one the data stays where it is.
 * 3. Set the data aside.
 * 4. Record the cluster alone.
 * 5. Add a learner, and start it with a new WAL.
 * 6. Promote it once the voters have dialed it and it has caught up, and delete the record.
 *
 * With `--ext-join-may-found`, a member without data or a record first tries `member/join/bootstrap-agreement.ts`.
 */

import { errorMessage } from '../../base/errors.ts';
import type { Stop } from '../../base/ports.ts';
import { type ClusterId, hexId } from '../../base/types.ts';
import type { ConnectOptions } from '../../client/options.ts';
import type { ClientRuntime } from '../../client/runtime.ts';
import { effective } from '../../config/start.ts';
import type { Call } from '../../peer/headers.ts';
import { BootstrapError, type Start } from '../../replica/bootstrap/bootstrap.ts';
import { LostDataError } from '../../replica/bootstrap/bootstrap-error.ts';
import { hasMarker, setMarker } from '../../replica/data-loss/markers.ts';
import type { Replica } from '../../replica/replica.ts';
import type { JoinerParts, PeerRequester, SelfJoin } from '../ports.ts';
import { BootstrapAgreement } from './bootstrap-agreement.ts';
import { Callers } from './callers.ts';
import {
  COULD_NOT_REPLACE,
  checkNoSuccessor,
  keepCheckingEndpoints,
  stopBesideEarlierCluster,
} from './checks.ts';
import { JoinEndpoints } from './endpoints.ts';
import { JoinFiles, type JoinRecord } from './files.ts';
import { MembershipChanges, type Occupant, type OldIdentity } from './membership.ts';
import { inRounds, refusal } from './rounds.ts';

/** What a joining member needs beyond its other ports. */
export interface JoinPorts {
  readonly openChannel: ClientRuntime['openChannel'];
  /** The TLS options and the user for the endpoints. Throws if their files cannot be used. */
  readonly credentials: () => ConnectOptions;
  readonly addresses: (host: string) => Promise<readonly string[]>;
  /** Serves the peer port while the member has no Raft. */
  readonly listen: (reception: Reception) => Stop;
  readonly probe: (peerUrl: string) => Promise<Occupant>;
  /** Rejects unless the member at that URL has a greeting. */
  readonly greetingAt: (peerUrl: string) => Promise<string>;
}

export interface Reception extends Pick<SelfJoin, 'called'> {
  /** `null` unless this member is empty, and waits to bootstrap a cluster. */
  greeting(): string | null;
}

/** Limit: a disk that keeps destroying data needs an operator. This also bounds the space used. */
const ASIDES_MAX = 3;

export class Joiner implements SelfJoin {
  readonly #parts: JoinerParts;
  readonly #ports: JoinPorts;
  readonly #files: JoinFiles;
  readonly #endpoints: JoinEndpoints;
  readonly #membership: MembershipChanges;
  readonly #callers: Callers;
  readonly #peers: PeerRequester;
  #record: JoinRecord | null = null;
  #hasCaughtUp = false;

  constructor(parts: JoinerParts, ports: JoinPorts) {
    const { config, signal, directory, network } = parts;
    this.#parts = parts;
    this.#ports = ports;
    this.#files = new JoinFiles(directory.disk, config);
    this.#endpoints = this.#openEndpoints(signal);
    this.#callers = new Callers(parts);
    this.#peers = network.openPeerClient();
    signal.addEventListener('abort', () => this.#peers.close());
    this.#membership = new MembershipChanges(this.#deps);
  }

  async resume(): Promise<void> {
    this.#record = await this.#files.readRecord();
    const replacing = this.#record?.replacing ?? null;
    if (this.#record !== null) this.#parts.network.suspendClients('joining');
    if (replacing === null || this.#parts.config.forceNewCluster) return;
    // The record is outdated if the member was replaced by hand since.
    const { memberId } = (await this.#files.walIdentity()) ?? replacing;
    if (memberId !== replacing.memberId) return this.#write(null);
    this.#parts.log.warn('continuing an interrupted replacement of this member', {
      'old-member-id': hexId(memberId),
    });
    await this.#replace({ clusterId: this.#record?.clusterId ?? null, memberId }, replacing.aside);
  }

  async replace(loss: Error): Promise<void> {
    const { config, log } = this.#parts;
    const evidence = loss instanceof LostDataError ? loss.evidence : loss.message;
    log.error("this member's data is beyond repair", { error: evidence });
    try {
      const { kept, next } = await this.#files.asides();
      if (kept.length >= ASIDES_MAX) {
        throw refusal(
          `this member was replaced ${kept.length} times, so check its disk. To allow another ` +
            `replacement, delete ${kept.join(', ')} in ${config.dataDir}`,
        );
      }
      await this.#replace(await this.#oldIdentity(), next);
    } catch (error) {
      if (!(error instanceof BootstrapError)) throw error;
      throw new BootstrapError(`${error.message}. Its data cannot be used: ${evidence}`);
    }
  }

  async start(): Promise<Start> {
    const { config, log, network } = this.#parts;
    if (config.forceNewCluster) throw refusal('--force-new-cluster is set, but there is no data');
    log.info('this member has no data; joining the cluster', { endpoints: config.extJoin });
    network.suspendClients('joining');
    const store = (token: string): Promise<void> => this.#files.writeToken(token);
    // Safety: a member with a record belongs to a cluster, and so is never counted as empty.
    let agreement =
      config.extJoinMayFound && config.initialClusterState === 'new' && this.#record === null
        ? new BootstrapAgreement({ ...this.#deps, store }, await this.#files.readToken())
        : null;
    const begin = async (clusterId: ClusterId): Promise<void> => {
      agreement = null;
      if (this.#record === null) await this.#write({ clusterId, replacing: null });
    };
    const round = async (): Promise<Start> =>
      (await agreement?.round()) ?? this.#membership.join(this.#record?.clusterId ?? null, begin);
    const stopListening = this.#listen(() => agreement?.greeting ?? null);
    return inRounds(this.#parts, round).finally(stopListening);
  }

  async opened(replica: Replica): Promise<void> {
    const { config, directory, boundary } = this.#parts;
    const markers = { config, disk: directory.disk };
    if ((await this.#files.readToken()) !== null) {
      // A member with a record had stored a token, but has joined a cluster instead.
      if (this.#record === null) await setMarker(markers, 'founded');
      // Safety: the token says that this member has never voted, and could outlast a lost WAL.
      await this.#files.writeToken(null);
    }
    const deps = { ...this.#deps, signal: replica.stopping };
    const endpoints = this.#openEndpoints(deps.signal);
    boundary.run('join check', () => keepCheckingEndpoints(deps, endpoints, replica));
    if (config.extSkipDataCheck || !(await hasMarker(markers, 'founded'))) return;
    boundary.run('founding check', () => stopBesideEarlierCluster(deps, replica));
  }

  readonly called = (call: Call): void => this.#callers.note(call);

  async removed(replica: Replica): Promise<void> {
    if (!this.#hasCaughtUp) await checkNoSuccessor(this.#parts.config, this.#peers, replica);
  }

  async whenReached(replica: Replica): Promise<void> {
    if (this.#record !== null) await this.#membership.whenReached(replica);
  }

  async finish(replica: Replica): Promise<void> {
    this.#hasCaughtUp = true;
    if (this.#record !== null) await this.#membership.promote(replica);
    this.close();
    if (this.#record === null) return this.#checkCredentials();
    // From now on the backend must say whose data this is, in case the WAL is lost.
    await replica.flush();
    await this.#write(null);
  }

  close(): void {
    this.#endpoints.close();
  }

  get #deps() {
    const { resolve } = this.#parts.network;
    const shared = { endpoints: this.#endpoints, callers: this.#callers, peers: this.#peers };
    return { ...this.#parts, ...this.#ports, ...shared, resolve };
  }

  #openEndpoints(signal: AbortSignal): JoinEndpoints {
    const { config, clock, random } = this.#parts;
    const { openChannel, credentials, addresses } = this.#ports;
    const runtime = { clock, random, openChannel, checkCaller: undefined };
    const timeoutMs = effective(config).requestTimeoutMs;
    return new JoinEndpoints({ config, runtime, credentials, addresses, timeoutMs, signal });
  }

  #listen(greeting: Reception['greeting']): Stop {
    // Calls that a Raft of this process has answered say nothing about the present.
    this.#callers.clear();
    return this.#ports.listen({ called: this.called, greeting });
  }

  async #replace(old: OldIdentity, aside: string): Promise<void> {
    const { log, network } = this.#parts;
    const before = this.#record;
    network.suspendClients('joining');
    const stopListening = this.#listen(() => null);
    const clusterId = await this.#membership
      .retire(old, {
        isBegun: Boolean(before?.replacing),
        begin: (id, memberId) => this.#write({ clusterId: id, replacing: { memberId, aside } }),
        withdraw: () => this.#write(before),
      })
      .finally(stopListening);
    const paths = await this.#files.setAside(aside);
    log.warn('set the old data aside; it is kept until you delete it', { paths });
    await this.#write({ clusterId, replacing: null });
  }

  async #oldIdentity(): Promise<OldIdentity> {
    const { config, directory, log } = this.#parts;
    const unreadable = (error: unknown): null => {
      log.warn('failed to read the identity of the old data', { error: errorMessage(error) });
      return null;
    };
    const inWal = await this.#files.walIdentity().catch(unreadable);
    if (inWal !== null) return inWal;
    // A backend has no cluster ID, but the member's ID ties it to a cluster as well.
    const { backends } = directory;
    const members =
      (backends && (await this.#files.backendMembers(backends).catch(unreadable))) ?? [];
    const own =
      members.find(({ peerUrls }) =>
        peerUrls.some((url) => config.initialAdvertisePeerUrls.includes(url)),
      ) ?? members.find(({ name }) => name === config.name);
    return { clusterId: this.#record?.clusterId ?? null, memberId: own?.id ?? null };
  }

  /** An intact member needs no credentials, but a mistake should show before a disk is lost. */
  #checkCredentials(): void {
    try {
      this.#ports.credentials();
    } catch (error) {
      this.#parts.log.warn(COULD_NOT_REPLACE, { error: errorMessage(error) });
    }
  }

  async #write(record: JoinRecord | null): Promise<void> {
    await this.#files.writeRecord(record);
    this.#record = record;
  }
}
