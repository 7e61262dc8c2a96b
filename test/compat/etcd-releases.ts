// The releases of Go's etcd that distributions ship, and the newest of each minor version.
import { findPrograms, type Program } from '../cluster/support/programs.ts';
import { etcdOfVersion, OLDER_VERSIONS, REFERENCE_VERSION } from '../support/go-programs.mjs';

/** The Go module proxy serves no 3.4, so that release is the one on the PATH. */
const ON_PATH = '3.4';
export const RELEASES: readonly string[] = [ON_PATH, ...OLDER_VERSIONS, REFERENCE_VERSION];

/** This build, that release of etcd, and the newest etcdctl. Builds the release on first use. */
export async function programsWith(version: string) {
  const { tested, others, ctl } = await findPrograms();
  const go: Program | undefined =
    version === ON_PATH
      ? others.find((other) => other.version.startsWith(`${ON_PATH}.`))
      : { label: `go${version}`, version, command: [await etcdOfVersion(version)] };
  if (go === undefined) throw new Error(`etcd ${ON_PATH} is not on the PATH`);
  return { ours: tested, go, ctl };
}
