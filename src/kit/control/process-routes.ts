/** The routes that concern the server's process, and no store or cluster. */

import { about, allOf, fields, type Schema, TEXT } from '../embed/remote/schemas.ts';
import { HINTS } from '../embed/warnings.ts';

/** The number of warnings, and of hints, kept until `takeWarnings`. Further ones are only printed. */
const WARNINGS_MAX = 100;

interface Warning {
  readonly code: string;
  readonly message: string;
}

export class ProcessState implements Disposable {
  readonly #warnings: Warning[] = [];
  /** Hints have their own list, because released pytest plugins can fail a test for any warning. */
  readonly #hints: Warning[] = [];

  constructor() {
    process.on('warning', this.#keep);
  }

  readonly #keep = ({ code, message }: Error & { code?: string }): void => {
    if (!code?.startsWith('ETCD_NODE_')) return;
    const list = HINTS.some((hint) => hint === code) ? this.#hints : this.#warnings;
    if (list.length < WARNINGS_MAX) list.push({ code, message });
  };

  takeWarnings(): object {
    const hints = this.#hints.splice(0);
    return { warnings: this.#warnings.splice(0), ...(hints.length > 0 && { hints }) };
  }

  [Symbol.dispose](): void {
    process.off('warning', this.#keep);
  }
}

interface ProcessRoute {
  readonly method: 'POST';
  /** The name of the `ProcessState` method to call, which is also the route's path. */
  readonly name: 'takeWarnings';
  readonly summary: string;
  readonly response: Schema;
}

const WARNING = allOf({ code: about(TEXT, 'such as ETCD_NODE_STALLED'), message: TEXT });
const WARNINGS: Schema = { type: 'array', items: WARNING };

export const PROCESS_ROUTES: readonly ProcessRoute[] = [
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
