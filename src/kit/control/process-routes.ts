/** The routes that concern the server's process, and no store or cluster. */

import type { ClusterOptions } from '../embed/cluster.ts';
import { about, allOf, type Schema, TEXT } from '../embed/remote/schemas.ts';

/** The number of warnings kept until `takeWarnings`. Further ones are only printed. */
const WARNINGS_MAX = 100;

export class ProcessState implements Disposable {
  readonly #defaults: ClusterOptions;
  readonly #warnings: { code: string; message: string }[] = [];

  constructor(defaults: ClusterOptions) {
    this.#defaults = defaults;
    process.on('warning', this.#keep);
  }

  readonly #keep = ({ code, message }: Error & { code?: string }): void => {
    if (!code?.startsWith('ETCD_NODE_') || this.#warnings.length >= WARNINGS_MAX) return;
    this.#warnings.push({ code, message });
  };

  defaults(): object {
    return { time: this.#defaults.time ?? null };
  }

  takeWarnings(): object {
    return { warnings: this.#warnings.splice(0) };
  }

  [Symbol.dispose](): void {
    process.off('warning', this.#keep);
  }
}

interface ProcessRoute {
  readonly method: 'GET' | 'POST';
  /** The name of the `ProcessState` method to call, which is also the route's path. */
  readonly name: 'defaults' | 'takeWarnings';
  readonly summary: string;
  readonly response: Schema;
}

const WARNING = allOf({ code: about(TEXT, 'such as ETCD_NODE_SPARED_CALL'), message: TEXT });

export const PROCESS_ROUTES: readonly ProcessRoute[] = [
  {
    method: 'GET',
    name: 'defaults',
    summary: "Return the flags of `run` or `serve` that take precedence over a fixture's defaults",
    response: allOf({
      time: { type: ['string', 'null'], description: 'the value of --time, if it was given' },
    }),
  },
  {
    method: 'POST',
    name: 'takeWarnings',
    summary: `Return the kit's first ${WARNINGS_MAX} warnings since the last such request`,
    response: allOf({ warnings: { type: 'array', items: WARNING } }),
  },
];
