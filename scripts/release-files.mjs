// What `npm run package` makes besides the archives, deb, RPM and wheel. Each writer returns its path.
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';

const ROOT = join(import.meta.dirname, '..');

/**
 * On Windows, `npm` is a batch file, which only a shell can start. `npm run` names its script.
 * @type {() => string[]}
 */
function npmCommand() {
  const { npm_execpath: script = '' } = process.env;
  return basename(script) === 'npm-cli.js' ? [process.execPath, script] : ['npm'];
}

/** @type {(...args: string[]) => unknown} */
export function npmJson(...args) {
  const options = { cwd: ROOT, encoding: 'utf8', maxBuffer: 1 << 26 };
  const [program, ...words] = npmCommand();
  return JSON.parse(execFileSync(program, [...words, ...args], options));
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
 * @type {(out: string, loaded: string[], nodes: import('./embedded-node.mjs').Node[]) => string}
 */
export function writeSbom(out, loaded, nodes) {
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
  const runtimes = nodes.map(componentOf);
  sbom.components.push(...runtimes);
  const root = sbom.dependencies.find(({ ref }) => ref === sbom.metadata.component['bom-ref']);
  root.dependsOn.push(...runtimes.map((runtime) => runtime['bom-ref']));

  const path = join(out, `${name}-${version}.cdx.json`);
  writeFileSync(path, `${JSON.stringify(sbom, null, 2)}\n`);
  return path;
}

/**
 * Scanners find Node's vulnerabilities by the CPE name.
 * @type {(node: import('./embedded-node.mjs').Node) => object}
 */
function componentOf({ version, arch, sha256 }) {
  return {
    'bom-ref': `node-linux-${arch}@${version}`,
    type: 'application',
    name: 'node',
    version,
    scope: 'required',
    description: `Node.js for Linux on ${arch}, which is part of the single executable`,
    hashes: [{ alg: 'SHA-256', content: sha256 }],
    licenses: [{ license: { id: 'MIT' } }],
    cpe: `cpe:2.3:a:nodejs:node.js:${version}:*:*:*:*:*:*:*`,
    purl: `pkg:generic/node@${version}?arch=${arch}`,
  };
}

/**
 * The licences of the bundled packages and of `loaded`, with those of the libraries inside them.
 * @type {(loaded: string[]) => string}
 */
export function licensesOf(loaded) {
  const texts = loaded.map((directory) => {
    const { name, version, license } = manifestOf(directory);
    const files = readdirSync(directory, { recursive: true })
      .filter((path) => /^(licen[cs]e|copying|notice)([.-]\w+)?$/i.test(basename(path)))
      .filter((path) => !path.includes('node_modules'))
      .sort()
      .map((path) => readFileSync(join(directory, path), 'utf8').trim());
    // A few packages have their licence only in the README.
    const text = files.length > 0 ? files.join('\n\n') : licenseInReadme(directory);
    return `${name} ${version}\n\n${text ?? `License: ${license}`}\n`;
  });
  return [readFileSync(join(ROOT, 'dist/licenses.txt'), 'utf8'), ...texts.sort()].join('\n');
}

/** @type {(directory: string) => string | undefined} */
function licenseInReadme(directory) {
  const readme = readdirSync(directory).find((name) => /^readme/i.test(name));
  const text = readme === undefined ? '' : readFileSync(join(directory, readme), 'utf8');
  return /^#+ licen[cs]e\s+([\s\S]+)/im.exec(text)?.[1].trim();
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
