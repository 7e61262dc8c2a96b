// Finds the Node that goes into the single executable. This is JavaScript because it runs on any
// supported Node; the build itself (scripts/executable) runs on the one that is found here.
import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import { join, resolve } from 'node:path';
import { digest, npmJson } from './release-files.mjs';

const ROOT = join(import.meta.dirname, '..');
const CACHE = join(ROOT, 'node_modules/.cache/embedded-node');
const PINNED = JSON.parse(fs.readFileSync(join(ROOT, 'packaging/node.json'), 'utf8'));
const { engines } = JSON.parse(fs.readFileSync(join(ROOT, 'package.json'), 'utf8'));
const VERSION_MIN = engines.node.replace('>=', '');
const VERSION = /^\d+\.\d+\.\d+$/;

/** The processors for which there is an executable, by Node's names. */
export const ARCHES = Object.keys(PINNED.sha256);

/** @typedef {{ version: string, arch: string, program: string, license: string, sha256: string }} Node */

/**
 * `choice` is a version, or the directory of an unpacked release of Node for this machine.
 * @type {(arch: string, choice?: string) => Node}
 */
export function embeddedNode(arch, choice = PINNED.version) {
  const isVersion = VERSION.test(choice);
  if (!isVersion && !fs.existsSync(join(choice, 'bin/node'))) {
    throw new Error(
      `--node takes a version such as ${PINNED.version}, a directory with bin/node, or host`,
    );
  }
  const version = isVersion ? choice : versionOf(join(choice, 'bin/node'), arch);
  if (version.localeCompare(VERSION_MIN, 'en', { numeric: true }) < 0) {
    throw new Error(`Node ${version} cannot build the executable, which needs ${VERSION_MIN}`);
  }
  const directory = isVersion ? download(arch, choice) : resolve(choice);
  const program = join(directory, 'bin/node');
  const sha256 = digest('sha256', program);
  if (choice === PINNED.version && sha256 !== PINNED.sha256[arch]) {
    throw new Error(`${program} has the SHA-256 ${sha256}, not that in packaging/node.json`);
  }
  return { version, arch, program, license: join(directory, 'LICENSE'), sha256 };
}

/** @type {(program: string, arch: string) => string} */
function versionOf(program, arch) {
  const text = execFileSync(program, ['-p', 'process.versions.node + " " + process.arch']);
  const [version, own] = String(text).trim().split(' ');
  if (own !== arch) throw new Error(`${program} is for ${own}: add --arch ${own}`);
  return version;
}

/**
 * Takes the package from whichever registry npm is configured for, and returns its directory.
 * @type {(arch: string, version: string) => string}
 */
function download(arch, version) {
  const directory = join(CACHE, `${version}-${arch}`);
  if (fs.existsSync(directory)) return directory;
  fs.mkdirSync(CACHE, { recursive: true });
  const work = fs.mkdtempSync(`${directory}.partial-`);
  try {
    const spec = `node-linux-${arch}@${version}`;
    const flags = ['--ignore-scripts', '--json', '--pack-destination', work];
    const [{ filename }] = Object.values(npmJson('pack', spec, ...flags));
    const wanted = ['package/bin/node', 'package/LICENSE'];
    execFileSync('tar', ['--no-same-owner', '-xzf', filename, ...wanted], { cwd: work });
    fs.renameSync(join(work, 'package'), directory);
  } catch (error) {
    // Another build may have finished first.
    if (!fs.existsSync(directory)) throw error;
  } finally {
    fs.rmSync(work, { recursive: true });
  }
  return directory;
}
