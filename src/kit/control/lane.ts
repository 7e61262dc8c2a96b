/** Executes the control API's requests for the stores and clusters of one thread. */

import { type ClusterOptions, type EtcdCluster, startCluster } from '../embed/cluster.ts';
import { startEtcd } from '../embed/member.ts';
import { refusalOf } from './errors.ts';
import { type Limits, Registry } from './registry.ts';
import { findRoute } from './routes.ts';

/** A request whose body has been validated. */
export interface Request {
  readonly method: string;
  readonly url: string;
  readonly body: Record<string, unknown>;
}

/** A response as it is sent. It is text, so that it is the same from every thread. */
export interface Response {
  readonly status: number;
  readonly json: string;
}

export interface LaneOptions {
  readonly defaults: ClusterOptions;
  readonly limits: Limits;
  /** The start of each ID, by which a path names its thread. */
  readonly idPrefix: string;
}

export interface Lane {
  call(request: Request): Promise<Response>;
  /** Closes all that is still open, and then throws if one of its faults has tested nothing. */
  close(): Promise<void>;
}

const FIXED = { memory: true, keepLog: true } as const;

export const responseOf = (body: object): Response => ({ status: 200, json: JSON.stringify(body) });

/** The lane of the current thread. */
export class LocalLane implements Lane {
  readonly #registry: Registry;

  constructor({ defaults, limits, idPrefix }: LaneOptions) {
    this.#registry = new Registry(
      {
        startEtcd: (own) => startEtcd({ ...defaults, ...own, ...FIXED }),
        startCluster: (size, own) => startCluster(size, { ...defaults, ...own, ...FIXED }),
      },
      limits,
      idPrefix,
    );
  }

  adopt(cluster: EtcdCluster): string {
    return this.#registry.adopt(cluster);
  }

  call({ method, url, body }: Request): Promise<Response> {
    const [route, ...names] = findRoute(method, url);
    return this.#registry.call(route, names, body).then(responseOf).catch(refusalOf);
  }

  close(): Promise<void> {
    return this.#registry.close();
  }
}
