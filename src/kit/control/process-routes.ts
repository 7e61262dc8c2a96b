/** The routes that concern the server's process, and no store or cluster. */

import type { ClusterOptions } from '../embed/cluster.ts';
import { about, allOf, fields, type Schema, TEXT } from '../embed/remote/schemas.ts';
import { HINTS } from '../embed/warnings.ts';

/** The number of warnings, and of hints, kept until `takeWarnings`. Further ones are only printed. */
const WARNINGS_MAX = 100;

interface Warning {
  readonly code: string;
  readonly message: string;
}

export class ProcessState implements Disposable {
  readonly #defaults: ClusterOptions;
  readonly #warnings: Warning[] = [];
  /** Hints have their own list, because released pytest plugins can fail a test for any warning. */
  readonly #hints: Warning[] = [];

  constructor(defaults: ClusterOptions) {
    this.#defaults = defaults;
    process.on('warning', this.#keep);
  }

  readonly #keep = ({ code, message }: Error & { code?: string }): void => {
    if (!code?.startsWith('ETCD_NODE_')) return;
    const list = HINTS.some((hint) => hint === code) ? this.#hints : this.#warnings;
    if (list.length < WARNINGS_MAX) list.push({ code, message });
  };

  defaults(): object {
    return { time: this.#defaults.time ?? null };
  }

  takeWarnings(): object {
    const hints = this.#hints.splice(0);
    return { warnings: this.#warnings.splice(0), ...(hints.length > 0 && { hints }) };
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
const WARNINGS: Schema = { type: 'array', items: WARNING };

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
    response: fields(
      {
        warnings: WARNINGS,
        hints: about(WARNINGS, 'the warnings that should fail no test, if any'),
      },
      ['warnings'],
    ),
  },
];
