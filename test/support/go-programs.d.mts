/** The version of etcd whose responses etcd-node must match. */
export const REFERENCE_VERSION: string;
/** The path of one of the reference etcd's programs. Rejects if it cannot be built. */
export function referenceProgram(name: 'etcd' | 'etcdctl' | 'etcdutl'): Promise<string>;
/** The older releases that tests tagged `ci-long` build. */
export const OLDER_VERSIONS: readonly string[];
/** The path of etcd's server at a version from 3.5 on. Rejects if it cannot be built. */
export function etcdOfVersion(version: string): Promise<string>;
export const BENCHMARK_VERSION: string;
/** The path of etcd's load generator, `benchmark`. */
export function benchmarkTool(): Promise<string>;
/** The path of the right and wrong programs in `test/compat/programs`. */
export function clientPrograms(): Promise<string>;
/** The path of the HTTP/2 conformance tester. */
export function pemFilesProgram(): Promise<string>;
export function h2spec(): Promise<string>;
/** The path of a Go main package at a version such as 1.2.3, built and cached under `name`. */
export function goProgram(
  name: string,
  goPackage: string,
  version: string,
  modules?: readonly string[],
): Promise<string>;
