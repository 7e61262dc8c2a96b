// Runs the cluster suite in a new network namespace, where links between members can be cut.
// Arguments go to vitest.

import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { referenceProgram } from '../test/support/go-programs.mjs';
import { builtRelease, PREVIOUS_RELEASE } from '../test/support/releases.mjs';

const ROOT = join(import.meta.dirname, '..');
const VITEST = [join(ROOT, 'node_modules/.bin/vitest'), 'run', '--project', 'cluster'];
const UNSHARE = process.getuid?.() === 0 ? ['--net'] : ['--net', '--map-root-user'];
const PROBE = 'ip link add bridge1 type bridge && nft -v && setpriv -V && nsenter -V && strace -V';

const probe = spawnSync('unshare', [...UNSHARE, 'sh', '-c', PROBE], { encoding: 'utf8' });
if (probe.status !== 0) {
  console.error('The cluster suite needs Linux network namespaces, iproute2, nftables and strace.');
  console.error(probe.error?.message ?? probe.stderr);
  process.exit(1);
}

// The namespace cannot reach the Go module proxy or the npm registry.
await builtRelease(PREVIOUS_RELEASE);
for (const name of ['etcd', 'etcdctl', 'etcdutl']) await referenceProgram(name);

const { status } = spawnSync('unshare', [...UNSHARE, ...VITEST, ...process.argv.slice(2)], {
  cwd: ROOT,
  stdio: 'inherit',
  env: { ...process.env, CLUSTER_NET: 'own' },
});
process.exitCode = status ?? 1;
