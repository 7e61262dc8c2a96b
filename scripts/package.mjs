// Makes the files of a release from the current build, and prints their paths: the tarball,
// wheels, archives like etcd's, a deb, an RPM, an SBOM and SHA256SUMS. pip downloads the build
// backend, and npm the Node that packaging/node.json names.
//   --out DIR     where they go (default: packages)
//   --only KIND   only this one of tarball, wheel, linux-wheel, archive, deb, rpm and sbom; may be
//                 repeated
//   --arch NAME   only the archive and the Linux wheel for x64 or arm64; may be repeated
//   --node NODE   embed another Node: a version, or the directory of an unpacked release. With
//                 `host`, the deb and the RPM need the host's nodejs, and no archive or Linux wheel
//                 is made
//   --stage DIR   only lay out the files of a package for the host's Node, as the image has them

import { execFileSync, spawnSync } from 'node:child_process';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, join, relative, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { ARCHES, embeddedNode } from './embedded-node.mjs';
import { stageManual } from './packaged-manual.mjs';
import {
  dependencies,
  digest,
  licensesOf,
  writeSbom,
  writeSums,
  writeTarball,
} from './release-files.mjs';

const ROOT = fileURLToPath(new URL('..', import.meta.url));
const PACKAGING = join(ROOT, 'packaging');
/** Node's names of processors as Debian and RPM call them. */
const DEB_ARCH = { x64: 'amd64', arm64: 'arm64', arm: 'armhf' };
const RPM_ARCH = { x64: 'x86_64', arm64: 'aarch64', arm: 'armv7hl' };
/** What the deb and the RPM depend on, with the embedded Node and with the host's. */
const DEPENDS = {
  embedded: {
    deb: 'libatomic1, libc6 (>= 2.28), libgcc-s1, libstdc++6',
    rpm: 'glibc >= 2.28, libatomic, libgcc, libstdc++',
  },
  host: {
    deb: 'nodejs (>= 26.15)',
    // An epoch outranks any version, and vendors give nodejs different ones, so each has a minimum.
    rpm: '((nodejs >= 26.15 without nodejs >= 1:0) or (nodejs >= 1:26.15 without nodejs >= 2:0) or nodejs >= 2:26.15)',
  },
};
/** What a package of a dependency carries for those who build it. */
const NOT_NEEDED = /\.(cc|gyp|h|md|d\.[cm]?ts|map)$|^(deps|docs|test|benchmarks)$/;
/** The files of dist that only `import 'etcd-node'` needs. */
const LIBRARY = /^(index|thread|jest|node-test|vitest)\b|^(cjs|esm|licenses\.txt)$/;
const PIP = [process.platform === 'win32' ? 'python' : 'python3', '-m', 'pip'];
const TOOLS = { wheel: PIP, 'linux-wheel': PIP, deb: ['dpkg-deb'], rpm: ['rpmbuild'] };
const WHEEL_BYTES_MAX = 100_000_000;
const PROGRAMS = ['etcd', 'etcdctl', 'etcdutl'];
/** The build of the single executable runs the Node that it embeds. */
const RUNS_NODE = process.platform === 'linux' && ARCHES.includes(process.arch);
const ARCHIVE_NEEDS = `Linux on ${ARCHES.join(' or ')}, and another --node than host`;
/** The pages that etcd's archive has at its top. */
const READMES = { 'README.md': 'README.md', 'README-etcdctl.md': 'docs/reference/etcdctl.md' };

const { values: options } = parseArgs({
  options: {
    out: { type: 'string', default: join(ROOT, 'packages') },
    only: { type: 'string', multiple: true },
    arch: { type: 'string', multiple: true, default: ARCHES },
    node: { type: 'string' },
    stage: { type: 'string' },
  },
});
const manifest = JSON.parse(fs.readFileSync(join(ROOT, 'package.json'), 'utf8'));
const loaded = dependencies();
const nodeFor = once((arch) => embeddedNode(arch, options.node));
const embedsNode = RUNS_NODE && options.node !== 'host';
const depends = embedsNode ? DEPENDS.embedded : DEPENDS.host;

if (options.stage === undefined) release(resolve(options.out), options.only);
else stageService(null, options.stage);

/** @type {(out: string, only?: string[]) => void} */
function release(out, only) {
  const work = fs.mkdtempSync(join(tmpdir(), 'etcd-package-'));
  const executableFor = once((arch) => buildExecutable(arch, work));
  const staged = (kind) =>
    stageService(embedsNode ? executableFor(process.arch) : null, join(work, kind));
  const makers = {
    tarball: () => writeTarball(out),
    wheel: () => buildWheel(stageWheel(join(work, 'wheel'), stageScriptServer), out),
    'linux-wheel': () =>
      options.arch.map((arch) => buildLinuxWheel(executableFor(arch), arch, work, out)),
    archive: () => options.arch.map((arch) => buildArchive(executableFor(arch), arch, work, out)),
    deb: () => buildDeb(staged('deb'), out),
    rpm: () => buildRpm(staged('rpm'), work, out),
    sbom: () =>
      writeSbom(
        out,
        loaded,
        embedsNode ? [...new Set([...options.arch, process.arch])].map(nodeFor) : [],
      ),
  };
  try {
    const unknown = only?.find((kind) => !Object.hasOwn(makers, kind));
    if (unknown !== undefined) {
      throw new Error(`--only takes ${Object.keys(makers).join(', ')}, not ${unknown}`);
    }
    const arch = options.arch.find((each) => !ARCHES.includes(each));
    if (arch !== undefined) throw new Error(`--arch takes ${ARCHES.join(', ')}, not ${arch}`);
    fs.mkdirSync(out, { recursive: true });
    const paths = (only ?? Object.keys(makers).filter(hasTool)).flatMap((kind) => makers[kind]());
    console.log([...paths, writeSums(out, paths)].join('\n'));
  } finally {
    fs.rmSync(work, { recursive: true, force: true });
  }
}

/** Calls `make` only once for each key. */
function once(make) {
  const made = new Map();
  return (key) => made.get(key) ?? made.set(key, make(key)).get(key);
}

/** @type {(kind: string) => boolean} */
function hasTool(kind) {
  if (['archive', 'linux-wheel'].includes(kind) && !embedsNode) {
    console.error(`no ${kind} is made: that needs ${ARCHIVE_NEEDS}`);
    return false;
  }
  if (TOOLS[kind] === undefined) return true;
  const [program, ...args] = TOOLS[kind];
  if (spawnSync(program, [...args, '--version']).status === 0) return true;
  console.error(`no ${kind} is made: ${TOOLS[kind].at(-1)} is not installed`);
  return false;
}

/** The version of etcd whose behaviour this is. */
function etcdVersion() {
  const program = join(ROOT, 'dist', 'etcd.js');
  const text = execFileSync(process.execPath, [program, '--version'], { encoding: 'utf8' });
  const etcd = /^etcd Version: (\S+)$/m.exec(text)?.[1];
  if (etcd === undefined) throw new Error(`no version in:\n${text}`);
  return etcd;
}

/** The version of the deb and the RPM. */
function versionText() {
  return `${etcdVersion()}+node${manifest.version}`;
}

/** The deb's revision and the RPM's release. It makes a build with a newer Node an upgrade. */
function releaseText() {
  return embedsNode ? `1.nodejs${nodeFor(process.arch).version}` : '1';
}

/** What a program says of itself. The server does so on its help, which is laid out already. */
function manual(program) {
  const asked = program === 'etcd' ? '--help' : 'manual';
  const path = join(ROOT, 'dist', `${program}.js`);
  const stdio = ['ignore', 'pipe', 'ignore'];
  const text = execFileSync(process.execPath, [path, asked], { encoding: 'utf8', stdio });
  if (program !== 'etcd') return text;
  const plain = text
    .replaceAll('\\', '\\e')
    .replaceAll('-', '\\-')
    .replace(/^(?=[.'])/gm, '\\&');
  const name = 'etcd \\- a distributed, reliable key\\-value store';
  return `.TH ETCD 1 "" "" "User Commands"\n.SH NAME\n${name}\n.SH OPTIONS\n.nf\n${plain}.fi\n`;
}

/**
 * The programs and what they read, without their dependencies.
 * @type {(lib: string) => void}
 */
function stagePrograms(lib) {
  for (const name of fs.readdirSync(join(ROOT, 'dist'))) {
    if (!LIBRARY.test(name)) put(join(ROOT, 'dist', name), join(lib, 'dist', name));
  }
  for (const path of ['docs/patroni/scenarios', 'fixtures/go/etcdtest.go']) {
    put(join(ROOT, path), join(lib, path));
  }
  const { name, version, license, engines } = manifest;
  write(join(lib, 'package.json'), `${JSON.stringify({ name, version, license, engines })}\n`);
}

/** @type {(lib: string, filter: (path: string) => boolean) => void} */
function stageDependencies(lib, filter) {
  for (const folder of loaded) put(folder, join(lib, relative(ROOT, folder)), filter);
}

/**
 * Returns the path of one file that holds Node and all three programs.
 * @type {(arch: string, work: string) => string}
 */
function buildExecutable(arch, work) {
  if (!embedsNode) throw new Error(`the archive and the Linux wheel need ${ARCHIVE_NEEDS}`);
  const directory = join(work, `executable-${arch}`);
  const output = join(directory, 'etcd');
  stagePrograms(join(directory, 'files/etcd-node'));
  const script = join(ROOT, 'scripts/executable/build.ts');
  quietly(nodeFor(process.arch).program, [script, directory, nodeFor(arch).program, arch, output]);
  return output;
}

/** Puts the executable into `bin` under the name of each program, as hard links. */
function linkPrograms(executable, bin) {
  fs.mkdirSync(bin, { recursive: true, mode: 0o755 });
  fs.chmodSync(executable, 0o755);
  for (const program of PROGRAMS) fs.linkSync(executable, join(bin, program));
}

/** The licences of what the executable holds besides this project's code. */
function stageLicenses(arch, doc) {
  put(nodeFor(arch).license, join(doc, 'LICENSE-node'));
  write(join(doc, 'licenses.txt'), licensesOf(loaded));
}

/**
 * An archive with the name and layout of etcd's.
 * @type {(executable: string, arch: string, work: string, out: string) => string}
 */
function buildArchive(executable, arch, work, out) {
  const name = `etcd-v${etcdVersion()}-linux-${DEB_ARCH[arch]}`;
  const root = join(work, name);
  linkPrograms(executable, root);
  stageManual(ROOT, root, 'Documentation', READMES);
  const unit = filled('etcd.service', {}).replace('=/usr/bin/etcd', '=/usr/local/bin/etcd');
  write(join(root, 'Documentation/etcd.service'), unit);
  put(join(PACKAGING, 'etcd.conf.yml'), join(root, 'Documentation/etcd.conf.yml'));
  put(join(ROOT, 'LICENSE'), join(root, 'LICENSE'));
  stageLicenses(arch, root);
  const path = join(out, `${name}.tar.gz`);
  // Sorted by name, `etcd` comes first and has the data, so that it can be extracted alone.
  const flags = ['--sort=name', '--owner=0', '--group=0', '--numeric-owner', '--mode=go=u-w'];
  quietly('tar', [...flags, '-C', work, '-czf', path, name]);
  return path;
}

/** The programs as scripts, for the Node on the host's PATH. */
function stageScripts(tree) {
  const lib = join(tree, 'usr/lib/etcd-node');
  stagePrograms(lib);
  stageDependencies(lib, (path) => isNeeded(path) && isForThisMachine(path));
  for (const program of PROGRAMS) {
    const starter = program === 'etcd' ? program : 'tool';
    put(join(PACKAGING, starter), join(tree, 'usr/bin', program));
    fs.chmodSync(join(tree, 'usr/bin', program), 0o755);
  }
}

/**
 * The files of the deb and the RPM, as they will lie under /. Returns `tree`.
 * @type {(executable: string | null, tree: string) => string}
 */
function stageService(executable, tree) {
  stageDocs(tree);
  if (executable === null) stageScripts(tree);
  else {
    linkPrograms(executable, join(tree, 'usr/bin'));
    stageLicenses(process.arch, join(tree, 'usr/share/doc/etcd'));
  }
  for (const program of PROGRAMS) {
    write(join(tree, 'usr/share/man/man1', `${program}.1`), manual(program));
  }
  const units = join(tree, 'usr/lib/systemd/system');
  put(join(PACKAGING, 'etcd.service'), join(units, 'etcd.service'));
  for (const name of ['data-directory.conf', 'notify-access.conf', 'removed-member.conf']) {
    put(join(PACKAGING, name), join(units, `etcd.service.d/10-${name}`));
  }
  // The scripts install this copy, because minimal systems leave out /usr/share/doc.
  put(join(PACKAGING, 'etcd.conf.yml'), join(tree, 'usr/share/etcd/etcd.conf.yml'));
  return tree;
}

function stageDocs(tree) {
  const doc = join(tree, 'usr/share/doc/etcd');
  put(join(PACKAGING, 'etcd.conf.yml'), join(doc, 'examples/etcd.conf.yml'));
  put(join(ROOT, 'LICENSE'), join(doc, 'copyright'));
  put(join(ROOT, 'dist/licenses.txt'), join(doc, 'licenses.txt'));
  stageManual(ROOT, doc, '.', {});
}

function isNeeded(path) {
  const name = basename(path);
  if (/^licen[cs]e/i.test(name)) return true;
  return !NOT_NEEDED.test(name) && name !== 'node_modules';
}

/** Native modules only of this machine's kind, and with GNU's C library. */
function isForThisMachine(path) {
  const name = basename(path);
  if (basename(dirname(path)) === 'prebuilds') return name === `linux-${process.arch}`;
  return !/\.musl\.node$/.test(name);
}

function put(from, to, filter = () => true) {
  fs.mkdirSync(dirname(to), { recursive: true, mode: 0o755 });
  fs.cpSync(from, to, { recursive: true, dereference: true, filter });
  for (const path of [to, ...under(to)]) {
    fs.chmodSync(path, fs.statSync(path).isDirectory() ? 0o755 : 0o644);
  }
}

function write(path, text, mode = 0o644) {
  fs.mkdirSync(dirname(path), { recursive: true, mode: 0o755 });
  fs.writeFileSync(path, text);
  fs.chmodSync(path, mode);
}

function under(folder) {
  if (!fs.statSync(folder).isDirectory()) return [];
  return fs.readdirSync(folder, { recursive: true }).map((name) => join(folder, name));
}

/** A file of packaging/ with `#NAME#` filled in. */
function filled(name, texts) {
  const text = fs.readFileSync(join(PACKAGING, name), 'utf8');
  return text.replace(/#([A-Z_]+)#/g, (_, key) => {
    if (texts[key] === undefined) throw new Error(`${name}: nothing to put for #${key}#`);
    return texts[key];
  });
}

/**
 * Lays out the pytest plugin's project in `root`, and returns its directory. `stageServer` adds the
 * programs and their licences.
 * @type {(root: string, stageServer: (server: string, project: string) => void) => string}
 */
function stageWheel(root, stageServer) {
  const project = join(root, 'fixtures/python');
  for (const path of ['package.json', 'fixtures/python/pytest_etcd_node']) {
    put(join(ROOT, path), join(root, path));
  }
  const settings = fs.readFileSync(join(ROOT, 'fixtures/python/pyproject.toml'), 'utf8');
  write(join(project, 'pyproject.toml'), `${settings}\n${filled('wheel.toml', {})}`);
  put(join(ROOT, 'LICENSE'), join(project, 'LICENSE'));
  stageServer(join(project, 'pytest_etcd_node/server'), project);
  return project;
}

/** The programs for the host's Node, with their native modules for every platform. */
function stageScriptServer(server, project) {
  put(join(ROOT, 'dist/licenses.txt'), join(project, 'LICENSES-bundled.txt'));
  stagePrograms(server);
  stageDependencies(server, isNeeded);
}

/**
 * The wheel that needs no Node. A wheel cannot hold links, so the plugin names the program to run.
 * @type {(executable: string, arch: string, work: string, out: string) => string}
 */
function buildLinuxWheel(executable, arch, work, out) {
  const project = stageWheel(join(work, `wheel-${arch}`), (server, top) => {
    put(executable, join(server, 'etcd-node'));
    fs.chmodSync(join(server, 'etcd-node'), 0o755);
    put(nodeFor(arch).license, join(top, 'LICENSE-node'));
    write(join(top, 'LICENSES-bundled.txt'), licensesOf(loaded));
  });
  put(join(PACKAGING, 'wheel-tag.py'), join(project, 'hatch_build.py'));
  // Node needs glibc 2.28.
  const hook = `[tool.hatch.build.hooks.custom]\ntag = "py3-none-manylinux_2_28_${RPM_ARCH[arch]}"\n`;
  fs.appendFileSync(join(project, 'pyproject.toml'), hook);
  const path = buildWheel(project, out);
  if (fs.statSync(path).size > WHEEL_BYTES_MAX) throw new Error(`${path} is too large for PyPI`);
  return path;
}

/** @type {(project: string, out: string) => string} */
function buildWheel(project, out) {
  const built = join(project, '../built');
  // An older Python than the plugin needs can still build it.
  const flags = ['--no-deps', '--ignore-requires-python', '--wheel-dir', built];
  quietly(PIP[0], [...PIP.slice(1), 'wheel', ...flags, project]);
  const [name] = fs.readdirSync(built);
  put(join(built, name), join(out, name));
  return join(out, name);
}

function buildDeb(root, out) {
  const files = under(root).filter((path) => fs.statSync(path).isFile());
  // Hard links count once.
  const sizes = new Map(files.map((path) => fs.statSync(path)).map(({ ino, size }) => [ino, size]));
  const bytes = [...sizes.values()].reduce((sum, size) => sum + size, 0);
  const texts = {
    VERSION: versionText(),
    RELEASE: releaseText(),
    DEB_ARCH: archOf(DEB_ARCH),
    DEPENDS: depends.deb,
    SIZE_KB: String(Math.ceil(bytes / 1024)),
    ...sharedScripts(),
    SAMPLE: digest('sha256', join(PACKAGING, 'etcd.conf.yml')),
  };
  write(join(root, 'DEBIAN/control'), filled('debian/control', texts));
  for (const name of ['preinst', 'postinst', 'prerm', 'postrm']) {
    write(join(root, 'DEBIAN', name), filled(`debian/${name}`, texts), 0o755);
  }
  const sums = files.map((path) => `${digest('md5', path)}  ${relative(root, path)}\n`);
  write(join(root, 'DEBIAN/md5sums'), sums.sort().join(''));
  const path = join(out, `etcd_${texts.VERSION}-${texts.RELEASE}_${texts.DEB_ARCH}.deb`);
  quietly('dpkg-deb', ['--root-owner-group', '-Zxz', '-z1', '--build', root, path]);
  return path;
}

function buildRpm(root, work, out) {
  // RPM sorts by what comes after a plus as Debian does.
  const version = versionText();
  const spec = join(work, 'etcd.spec');
  const texts = {
    VERSION: version,
    RELEASE: releaseText(),
    DEPENDS: depends.rpm,
    SCRIPTS: embedsNode ? '' : '/usr/lib/etcd-node',
  };
  write(spec, filled('etcd.spec', { ...texts, ...sharedScripts() }));
  const define = ['--define', `_topdir ${join(work, 'rpmbuild')}`, '--define', `_rpmdir ${out}`];
  const name = ['--define', '_rpmfilename %{NAME}-%{VERSION}-%{RELEASE}.%{ARCH}.rpm'];
  const target = ['--target', archOf(RPM_ARCH), '--buildroot', root];
  quietly('rpmbuild', ['-bb', '--noclean', ...define, ...name, ...target, spec]);
  return join(out, `etcd-${version}-${texts.RELEASE}.${archOf(RPM_ARCH)}.rpm`);
}

/** @type {(names: Record<string, string>) => string} */
function archOf(names) {
  const name = names[process.arch];
  if (name === undefined) throw new Error(`no package for ${process.arch}`);
  return name;
}

/** The parts that the scripts of the deb and the RPM share, each without its first line. */
function sharedScripts() {
  const read = (name) => filled(name, {}).replace(/^.*\n/, '').trimEnd();
  return {
    USER: read('user.sh'),
    KEEP_UNIT: read('keep-unit.sh'),
    OTHER_ETCD: read('other-etcd.sh'),
    CHECK_MEMBER: read('check-member.sh'),
    INSTALL_SAMPLE: read('sample.sh'),
  };
}

function quietly(program, args) {
  const { status, error, stderr } = spawnSync(program, args, { encoding: 'utf8' });
  if (error !== undefined) throw error;
  if (status !== 0) throw new Error(`${program} ${args.join(' ')}\n${stderr}`);
}
