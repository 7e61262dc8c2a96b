/**
 * `--ext-join`: adds an empty member to its cluster, and replaces one whose data is beyond repair.
 * A replacement takes these steps, and a member that starts empty takes the last three:
 *
 * 1. Record the old ID. Without the record, its absence would mean that an operator removed it.
 * 2. Remove the old ID. This needs a quorum, so without one the data stays where it is.
 * 3. Set the data aside.
 * 4. Record the cluster alone.
 * 5. Add a learner, and start it with a new WAL.
 * 6. Promote it once it has caught up, and delete the record.
 */

import { errorMessage } from '../base/errors.ts';

import { hexId, type MemberId } from '../base/types.ts';
import type { ConnectOptions } from '../client/options.ts';
import type { ClientRuntime } from '../client/runtime.ts';
import { Admission, type Occupant, type OldIdentity, refusal } from '../cluster/admission.ts';
import { isCompatible } from '../cluster/join.ts';
import { JoinEndpoints } from '../cluster/join-endpoints.ts';
import { effective } from '../config/start.ts';
import { BootstrapError, type Start } from '../replica/bootstrap.ts';
import { LostDataError } from '../replica/bootstrap-error.ts';
import type { Member } from '../replica/members.ts';
import type { Replica } from '../replica/replica.ts';
import { JoinFiles, type JoinRecord } from './join-files.ts';
import type { JoinerParts, SelfJoin } from './ports.ts';

/** What a joining member needs beyond its other ports. */
export interface JoinPorts {
  readonly openChannel: ClientRuntime['openChannel'];
  /** The TLS options and the user for the endpoints. Throws if their files cannot be used. */
  readonly credentials: () => ConnectOptions;
  readonly probe: (peerUrl: string) => Promise<Occupant>;
}

/** Limit: a disk that keeps destroying data needs an operator. This also bounds the space used. */
const ASIDES_MAX = 3;
/** Short, because each member that is down costs this much, and one response is enough. */
const VERSION_TIMEOUT_MS = 2000;
/** No member has this ID. */
const NOBODY = 0n as MemberId;

export class Joiner implements SelfJoin {
  readonly #parts: JoinerParts;
  readonly #ports: JoinPorts;
  readonly #files: JoinFiles;
  readonly #endpoints: JoinEndpoints;
  readonly #admission: Admission;
  #record: JoinRecord | null = null;

  constructor(parts: JoinerParts, ports: JoinPorts) {
    const { config, clock, random, log, signal, directory } = parts;
    this.#parts = parts;
    this.#ports = ports;
    this.#files = new JoinFiles(directory.disk, config);
    this.#endpoints = new JoinEndpoints({
      runtime: { clock, random, openChannel: ports.openChannel, checkCaller: undefined },
      credentials: ports.credentials,
      timeoutMs: effective(config).requestTimeoutMs,
      signal,
    });
    this.#admission = new Admission({
      ...{ config, clock, log, signal, endpoints: this.#endpoints, probe: ports.probe },
      isCompatible: (members) => this.#isCompatible(members),
    });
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
    try {
      return await this.#admission.admit(this.#record?.clusterId ?? null, async (clusterId) => {
        if (this.#record === null) await this.#write({ clusterId, replacing: null });
      });
    } finally {
      network.suspendPeers();
    }
  }

  async finish(replica: Replica): Promise<void> {
    if (this.#record === null) return this.#checkCredentials();
    await this.#admission.promote(replica);
    this.close();
    // From now on the backend must say whose data this is, in case the WAL is lost.
    await replica.flush();
    await this.#write(null);
  }

  close(): void {
    this.#endpoints.close();
  }

  async #replace(old: OldIdentity, aside: string): Promise<void> {
    const { log, network } = this.#parts;
    const before = this.#record;
    network.suspendClients('joining');
    const clusterId = await this.#admission.retire(old, {
      isBegun: Boolean(before?.replacing),
      begin: (id, memberId) => this.#write({ clusterId: id, replacing: { memberId, aside } }),
      withdraw: () => this.#write(before),
    });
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

  async #isCompatible(members: readonly Member[]): Promise<boolean> {
    const { network, signal } = this.#parts;
    const peers = network.openPeerClient();
    const cancel = (): void => peers.close();
    signal.addEventListener('abort', cancel);
    try {
      const deps = { ...this.#parts, peers, resolve: network.resolve };
      return await isCompatible({ ...deps, requestTimeoutMs: VERSION_TIMEOUT_MS }, members, NOBODY);
    } finally {
      signal.removeEventListener('abort', cancel);
      cancel();
    }
  }

  /** An intact member needs no credentials, but a mistake should show before a disk is lost. */
  #checkCredentials(): void {
    try {
      this.#ports.credentials();
    } catch (error) {
      this.#parts.log.warn('--ext-join could not replace this member', {
        error: errorMessage(error),
      });
    }
  }

  async #write(record: JoinRecord | null): Promise<void> {
    await this.#files.writeRecord(record);
    this.#record = record;
  }
}
