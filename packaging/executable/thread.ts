/**
 * The script of a worker thread in the single executable. Node mounts the assets only in the main
 * thread, so this copies them into a file system of its own, and runs the server's program there.
 */

import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import { getAssetKeys, getRawAsset } from 'node:sea';
import { create } from 'node:vfs';

/** The code cache, the source maps and the other two programs. */
const UNUSED = /\.(cache|wrapped|map)$|\/etcd(ctl|utl)[^/]*$/;

// Node's type declarations lack `mount`.
const files = create() as ReturnType<typeof create> & { mount(): string };
for (const key of getAssetKeys().filter((one) => !UNUSED.test(one))) {
  files.mkdirSync(dirname(`/${key}`), { recursive: true });
  files.writeFileSync(`/${key}`, Buffer.from(getRawAsset(key) as ArrayBuffer));
}
const program = join(files.mount(), 'etcd-node/dist/etcd.cjs');
createRequire(program)(program);
