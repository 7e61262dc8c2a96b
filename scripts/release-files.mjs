// What `npm run package` makes besides the deb, RPM and wheel. Each writer returns its path.
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';

const ROOT = join(import.meta.dirname, '..');

/** @type {(...args: string[]) => unknown} */
function npmJson(...args) {
  const options = { cwd: ROOT, encoding: 'utf8', maxBuffer: 1 << 26 };
  return JSON.parse(execFileSync('npm', args, options));
}

/** @type {(directory: string) => { name: string, version: string }} */
function manifestOf(directory) {
  return JSON.parse(readFileSync(join(directory, 'package.json'), 'utf8'));
}

/** @type {(algorithm: string, path: string) => string} */
export function digest(algorithm, path) {
  return createHash(algorithm).update(readFileSync(path)).digest('hex');
}

/**
 * Directories of the packages that the programs load, direct or not.
 * @type {() => string[]}
 */
export function dependencies() {
  const below = ({ dependencies: packages = {} }) =>
    Object.values(packages).flatMap((each) => [each.path, ...below(each)]);
  const paths = below(npmJson('ls', '--omit=dev', '--all', '--json', '--long'));
  // Optional peers that are not installed are listed without a path.
  return [...new Set(paths.filter((path) => path !== undefined))];
}

/**
 * npm gives every entry the same time, so the same build gives the same bytes.
 * @type {(out: string) => string}
 */
export function writeTarball(out) {
  const packed = npmJson('pack', '--ignore-scripts', '--json', '--pack-destination', out);
  // npm 12 prints an object by package name, and earlier versions an array.
  const [{ filename }] = Object.values(packed);
  return join(out, filename);
}

/**
 * A CycloneDX list of what is shipped. `npm sbom --omit=dev` would leave out the packages bundled
 * into the web UI, and those that a development tool also uses, such as yaml.
 * @type {(out: string, loaded: string[]) => string}
 */
export function writeSbom(out, loaded) {
  const { name, version } = manifestOf(ROOT);
  const licenses = readFileSync(join(ROOT, 'dist/licenses.txt'), 'utf8');
  const bundled = [...licenses.matchAll(/^(\S+) \d+\.\d+\.\d+\S*$/gm)];
  const directories = [...loaded, ...bundled.map(([, each]) => join(ROOT, 'node_modules', each))];
  const shipped = new Set(directories.map(manifestOf).map((one) => `${one.name}@${one.version}`));

  const sbom = npmJson('sbom', '--sbom-format=cyclonedx', '--include=dev');
  // npm names the package after its directory.
  sbom.metadata.component.name = name;
  sbom.components = sbom.components
    .filter((component) => shipped.has(component['bom-ref']))
    .map((component) => ({ ...component, scope: 'required', properties: [] }));
  const listed = new Set(sbom.components.map((component) => component['bom-ref']));
  const missing = [...shipped].filter((ref) => !listed.has(ref));
  if (missing.length > 0) throw new Error(`npm sbom does not list ${missing.join(', ')}`);
  sbom.dependencies = sbom.dependencies
    .filter(({ ref }) => shipped.has(ref) || ref === sbom.metadata.component['bom-ref'])
    .map(({ ref, dependsOn }) => ({ ref, dependsOn: dependsOn.filter((on) => shipped.has(on)) }));

  const path = join(out, `${name}-${version}.cdx.json`);
  writeFileSync(path, `${JSON.stringify(sbom, null, 2)}\n`);
  return path;
}

/**
 * For `sha256sum --check`.
 * @type {(out: string, paths: string[]) => string}
 */
export function writeSums(out, paths) {
  const sums = join(out, 'SHA256SUMS');
  writeFileSync(
    sums,
    paths.map((path) => `${digest('sha256', path)}  ${basename(path)}\n`).join(''),
  );
  return sums;
}
