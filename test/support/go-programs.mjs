// Go programs that tests and benchmarks compare with, built from the Go module proxy and cached.
import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import { readdir, readFile, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { cached } from './cache.mjs';

const run = promisify(execFile);

export const REFERENCE_VERSION = '3.7.5';
/**
 * The `toolchain` of the reference's go.mod, which built its release. etcd's responses depend on
 * Go's standard library: built with Go 1.27, it has other error messages for JSON.
 */
const REFERENCE_TOOLCHAIN = 'go1.26.12';
/** Debian 13's release, and the newest of 3.5 and 3.6. Debian 12's 3.4.23 comes from the PATH. */
export const OLDER_VERSIONS = ['3.5.16', '3.5.37', '3.6.18'];
export const BENCHMARK_VERSION = '3.7.1';
const PACKAGES = {
  etcd: 'go.etcd.io/etcd/server/v3',
  etcdctl: 'go.etcd.io/etcd/etcdctl/v3',
  etcdutl: 'go.etcd.io/etcd/etcdutl/v3',
};

/** @param {keyof typeof PACKAGES} name */
export function referenceProgram(name) {
  return goProgram(`etcd-${REFERENCE_VERSION}-build/${name}`, PACKAGES[name], REFERENCE_VERSION);
}

/** @param {string} version */
export function etcdOfVersion(version) {
  return goProgram(`etcd-${version}-build/etcd`, PACKAGES.etcd, version);
}

export function benchmarkTool() {
  // etcd's root module requires its tests module at a version that exists only in its repository.
  const modules = ['go.etcd.io/etcd/v3', 'go.etcd.io/etcd/tests/v3'];
  const name = `etcd-benchmark-${BENCHMARK_VERSION}`;
  return goProgram(name, 'go.etcd.io/etcd/v3/tools/benchmark', BENCHMARK_VERSION, modules);
}

/** `test/compat/pem-files.go`, built with the reference version of etcd's TLS code. */
export async function pemFilesProgram() {
  const source = fileURLToPath(new URL('../compat/pem-files.go', import.meta.url));
  const hash = createHash('sha256').update(await readFile(source));
  const name = `etcd-${REFERENCE_VERSION}-build/pem-files-${hash.digest('hex').slice(0, 12)}`;
  return goProgram(name, source, REFERENCE_VERSION, ['go.etcd.io/etcd/client/pkg/v3/tlsutil']);
}

/** `test/compat/programs`, built with the reference version of etcd's client. */
export async function clientPrograms() {
  const folder = fileURLToPath(new URL('../compat/programs', import.meta.url));
  const files = (await readdir(folder)).filter((file) => file.endsWith('.go')).sort();
  const sources = files.map((file) => join(folder, file));
  const hash = createHash('sha256');
  for (const source of sources) hash.update(await readFile(source));
  const name = `etcd-${REFERENCE_VERSION}-build/programs-${hash.digest('hex').slice(0, 12)}`;
  return goProgram(name, sources, REFERENCE_VERSION, ['go.etcd.io/etcd/client/v3']);
}

export function h2spec() {
  return goProgram('h2spec-2.2.1', 'github.com/summerwind/h2spec/cmd/h2spec', '2.2.1+incompatible');
}

/**
 * @param {string} name
 * @param {string | string[]} goPackage its import path, or its files
 * @param {string} version
 * @param {readonly string[]} modules what to fetch at that version
 */
export function goProgram(name, goPackage, version, modules = [goPackage].flat()) {
  return cached(name, async (path) => {
    const env = {
      ...process.env,
      GOTOOLCHAIN: REFERENCE_TOOLCHAIN,
      GOFLAGS: '-mod=mod -buildvcs=false',
      CGO_ENABLED: '0',
    };
    const options = { cwd: dirname(path), env, timeout: 1_200_000, maxBuffer: 1 << 24 };
    await writeFile(join(options.cwd, 'go.mod'), 'module reference\n\ngo 1.26\n');
    const wanted = modules.map((each) => `${each}@v${version}`);
    await run('go', ['get', ...wanted], options);
    await run('go', ['build', '-o', path, goPackage].flat(), options);
  });
}
