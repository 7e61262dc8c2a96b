/**
 * Implements `--ext-join`, with which a member that has no data adds itself to its cluster, and a
 * member whose data is beyond repair replaces itself under a new member ID. Progress is kept in the
 * join record, a small file in the member directory (`files.ts`), so that a restart can continue
 * where the process was killed. A replacement takes all of these steps, and a member that starts
 * without data takes only the last three:
 *
 * 1. Write the old member ID to the join record. If the cluster does not list that ID after a
 *    restart, the record shows that this member removed it. Without a record, a missing ID means
 *    that an operator removed the member, which must then not rejoin by itself.
 * 2. Remove the old ID from the cluster. This needs a quorum, so the old data is left untouched for
 *    as long as the cluster has none.
 * 3. Move the old data into a `set-aside-N` directory.
 * 4. Write a join record that has only the cluster ID.
 * 5. Add this member to the cluster as a learner, and start it with a new WAL.
 * 6. Once the voters have dialed the learner's peer URL and the learner has caught up, promote it
 *    and delete the join record.
 *
 * With `--ext-join-may-found`, a member that has neither data nor a join record first tries to
 * bootstrap a new cluster together with the other initial members (`bootstrap-agreement.ts`).
 */

import { errorMessage } from '../../base/errors.ts';
import type { Stop } from '../../base/ports.ts';
import { type ClusterId, hexId } from '../../base/types.ts';
import type { ConnectOptions } from '../../client/options.ts';
import type { ClientRuntime } from '../../client/runtime.ts';
import { effective } from '../../config/start.ts';
import type { Call } from '../../peer/headers.ts';
import { BootstrapError, type Start } from '../../replica/bootstrap/bootstrap.ts';
import { LostDataError, RolledBackError } from '../../replica/bootstrap/bootstrap-error.ts';
import { hasMarker, setMarker } from '../../replica/data-loss/markers.ts';
import type { ListedCluster } from '../../replica/data-loss/policy.ts';
import type { ReplicaPeers, ReplicaStatus, ReplicaStorage } from '../../replica/roles.ts';
import type { JoinerParts, PeerRequester, SelfJoin } from '../ports.ts';
import { BootstrapAgreement } from './bootstrap-agreement.ts';
import { Callers } from './callers.ts';
import {
  COULD_NOT_REPLACE,
  checkNoSuccessor,
  keepCheckingEndpoints,
  stopBesideEarlierCluster,
} from './checks.ts';
import { type Endpoint, JoinEndpoints } from './endpoints.ts';
import { JoinFiles, type JoinRecord } from './files.ts';
import { MembershipChanges, type Occupant, type OldIdentity } from './membership.ts';
import { inRounds, refusal } from './rounds.ts';

/**
 * The network access and the credentials that only a joining member needs. `open-joiner.ts`
 * implements them for a real member, and the simulator has its own implementation.
 */
export interface JoinPorts {
  readonly openChannel: ClientRuntime['openChannel'];
  /**
   * Returns the TLS options and the user with which to connect to the client URLs in `--ext-join`.
   * Throws if a certificate file or the user file cannot be used.
   */
  readonly credentials: () => ConnectOptions;
  readonly addresses: (host: string) => Promise<readonly string[]>;
  /**
   * Serves the peer port while Raft is not running on this member, and passes the requests that
   * arrive to `reception`. Returns the function that stops serving.
   */
  readonly listen: (reception: Reception) => Stop;
  readonly probe: (peerUrl: string) => Promise<Occupant>;
  /**
   * Fetches the greeting of the member at `peerUrl`: the JSON text with which a member without data
   * says that it is waiting to bootstrap a cluster. Rejects if that member is not waiting to do so.
   */
  readonly greetingAt: (peerUrl: string) => Promise<string>;
}

export interface Reception extends Pick<SelfJoin, 'called'> {
  /**
   * Returns the JSON text that tells the other initial members that this member has no data and is
   * waiting to bootstrap a cluster (`bootstrap-agreement.ts`), or `null` if it is not waiting.
   */
  greeting(): string | null;
}

/**
 * Limit: how many `set-aside-N` directories may exist. Each time that a member with unusable data
 * rejoins under a new ID, it moves the old data into one more such directory. At this limit it
 * refuses to do so, because a disk that keeps destroying data needs an operator's attention. The
 * limit also bounds the disk space that the old copies use.
 */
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
    // The file `member/joining` says that this member was interrupted while it gave up its old ID
    // and data in order to rejoin. If the WAL now belongs to another ID than that old one, an
    // operator has set the member up again by hand in the meantime. The file is then outdated and
    // is deleted, because continuing would move healthy data out of the member directory.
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
    const isRolledBack = loss instanceof RolledBackError;
    log.error("this member's data is beyond repair", { error: evidence });
    try {
      const { kept, next } = await this.#files.asides();
      if (kept.length >= ASIDES_MAX) {
        throw refusal(
          `this member was replaced ${kept.length} times, so check its disk. To allow another ` +
            `replacement, delete ${kept.join(', ')} in ${config.dataDir}`,
        );
      }
      await this.#replace({ ...(await this.#oldIdentity()), isRolledBack }, next);
    } catch (error) {
      if (!(error instanceof BootstrapError)) throw error;
      const state = isRolledBack ? 'is out of date' : 'cannot be used';
      throw new BootstrapError(`${error.message}. Its data ${state}: ${evidence}`);
    }
  }

  async start(): Promise<Start> {
    const { config, log, network } = this.#parts;
    if (config.forceNewCluster) throw refusal('--force-new-cluster is set, but there is no data');
    log.info('this member has no data; joining the cluster', { endpoints: config.extJoin });
    network.suspendClients('joining');
    const store = (token: string): Promise<void> => this.#files.writeToken(token);
    // Safety: a member that has the file `member/joining` (`#record`) has already begun to join an
    // existing cluster, even though it has no data. It must not tell the other members of
    // `--initial-cluster` that it is waiting to bootstrap, or they could bootstrap a second cluster
    // with it.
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

  async opened(replica: ReplicaPeers): Promise<void> {
    const { config, directory, boundary } = this.#parts;
    const markers = { config, disk: directory.disk };
    if ((await this.#files.readToken()) !== null) {
      // This member has a stored bootstrap token, so it has negotiated with the other initial
      // members to bootstrap a cluster. If it ended up joining an existing cluster instead, it has
      // the file `member/joining` (`#record`). Without that file it did bootstrap, which is
      // recorded for later starts in the empty file `founded`.
      if (this.#record === null) await setMarker(markers, 'founded');
      // Safety: delete the bootstrap token, from which the new cluster's IDs were derived, before
      // Raft starts. A stored token is taken as proof that this member has never voted. If the
      // token survived a later loss of the WAL, the member could bootstrap again under the same ID,
      // having forgotten its votes.
      await this.#files.writeToken(null);
    }
    const deps = { ...this.#deps, signal: replica.stopping };
    const endpoints = this.#openEndpoints(deps.signal);
    void boundary.run('join check', () => keepCheckingEndpoints(deps, endpoints, replica));
    if (config.extSkipDataCheck || !(await hasMarker(markers, 'founded'))) return;
    void boundary.run('founding check', () => stopBesideEarlierCluster(deps, replica));
  }

  readonly called = (call: Call): void => this.#callers.note(call);

  async removed(replica: ReplicaPeers): Promise<void> {
    if (!this.#hasCaughtUp) await checkNoSuccessor(this.#parts.config, this.#peers, replica);
  }

  async whenReached(replica: ReplicaStatus): Promise<void> {
    if (this.#record !== null) await this.#membership.whenReached(replica);
  }

  async finish(replica: ReplicaStorage): Promise<void> {
    this.#hasCaughtUp = true;
    if (this.#record !== null) await this.#membership.promote(replica);
    this.close();
    if (this.#record === null) return this.#checkCredentials();
    // Write the applied state to the backend on disk before deleting the file that marks the join
    // as unfinished. If the WAL is lost later, this member must find its own ID in order to remove
    // it and rejoin, and the member list in the backend is then the only place that has it.
    await replica.flush();
    await this.#write(null);
  }

  async listedClusters(timeoutMs: number): Promise<readonly ListedCluster[]> {
    const { signal } = this.#parts;
    const endpoints = this.#openEndpoints(signal, timeoutMs);
    const listAt = (endpoint: Endpoint): Promise<readonly ListedCluster[]> =>
      endpoints.localList(endpoint, signal).then(
        ({ members }) => [{ url: endpoint.url, members }],
        () => [],
      );
    const all = await endpoints.all(await endpoints.others());
    return (await Promise.all(all.map(listAt)).finally(() => endpoints.close())).flat();
  }

  close(): void {
    this.#endpoints.close();
  }

  get #deps() {
    const { resolve } = this.#parts.network;
    const shared = { endpoints: this.#endpoints, callers: this.#callers, peers: this.#peers };
    return { ...this.#parts, ...this.#ports, ...shared, resolve };
  }

  #openEndpoints(
    signal: AbortSignal,
    timeoutMs = effective(this.#parts.config).requestTimeoutMs,
  ): JoinEndpoints {
    const { config, clock, random } = this.#parts;
    const { openChannel, credentials, addresses } = this.#ports;
    const runtime = { clock, random, openChannel, checkCaller: undefined };
    return new JoinEndpoints({ config, runtime, credentials, addresses, timeoutMs, signal });
  }

  #listen(greeting: Reception['greeting']): Stop {
    // Forget the peers' earlier requests to open a Raft stream. They may have arrived while Raft
    // was still running in this process, and do not show that the peers reach this process now.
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
    // The WAL is unreadable, so look for this member in the backend's member list. The backend does
    // not store the cluster ID. The member ID is enough to detect a wrong cluster, though, because
    // this member refuses to remove its old ID and rejoin if the cluster does not list that ID.
    const { backends } = directory;
    const members =
      (backends && (await this.#files.backendMembers(backends).catch(unreadable))) ?? [];
    const own =
      members.find(({ peerUrls }) =>
        peerUrls.some((url) => config.initialAdvertisePeerUrls.includes(url)),
      ) ?? members.find(({ name }) => name === config.name);
    return { clusterId: this.#record?.clusterId ?? null, memberId: own?.id ?? null };
  }

  /**
   * Logs a warning if the credential files for `--ext-join` cannot be read. A member whose data is
   * intact does not need them to start, but the operator should learn of the mistake now, and not
   * only when a disk is lost and the member fails to rejoin.
   */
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
