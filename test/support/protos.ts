/** The proto files through protobufjs, which shares nothing with the generated code. */

import { fileURLToPath } from 'node:url';
import protobuf from 'protobufjs';

const PROTO = fileURLToPath(new URL('../../proto/', import.meta.url));
const GOOGLE = fileURLToPath(new URL('../../node_modules/protobufjs/', import.meta.url));

/** Loads the files and their imports, without converting field names to camel case. */
export function loadProtos(files: readonly string[]): protobuf.Root {
  const root = new protobuf.Root();
  root.resolvePath = (_origin, target) => (target.startsWith('google/') ? GOOGLE : PROTO) + target;
  root.loadSync([...files], { keepCase: true });
  return root.resolveAll() as protobuf.Root;
}
