/** Encodes the protocols that one end of a TLS connection offers (RFC 7301). */

import { assert } from '../base/assert.ts';

const NAME_BYTES_MAX = 255;

/**
 * Returns a value for Node's option `ALPNProtocols`, of which a socket keeps a copy until it closes.
 * Node copies an array or a Buffer into its Buffer pool, so each connection would pin a whole slab.
 * The copy of a `DataView` has memory of its own.
 */
export function alpnProtocols(names: readonly string[]): DataView {
  const bytes = names.flatMap((name) => {
    assert(name.length <= NAME_BYTES_MAX, 'the length of a protocol name fits into a byte');
    return [name.length, ...Buffer.from(name, 'latin1')];
  });
  return new DataView(Uint8Array.from(bytes).buffer);
}
