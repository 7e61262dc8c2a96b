// Puts each program and the embedding API into one file: loading some 180 small modules takes
// longer than everything else that a start does. The API is there for `require` too, as Jest needs.
//
// Packages of `dependencies` are loaded from where they are installed, all but classic-level, of
// which only the native half is; others that the sources import become part of the files. The
// licences of what is in the files go into licenses.txt.

import { createHash } from 'node:crypto';
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { basename, dirname, extname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { rolldown } from 'rolldown';
import { parseAst } from 'rolldown/parseAst';

const ROOT = fileURLToPath(new URL('..', import.meta.url));
const DIST = join(ROOT, 'dist');
const { dependencies } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8'));
const LEVELS = ['debug', 'info', 'warn', 'error', 'panic', 'fatal'];

/**
 * Tells each call of a log where it stands, as its last argument: in one file the stack would name
 * lines of that file, and reading it costs more than the rest of a line.
 */
const callers = {
  name: 'callers',
  transform: {
    filter: { id: /\/src\/.*\.ts$/, code: /log(\.|\[)/i },
    /** @type {(code: string, id: string) => string} */
    handler(code, id) {
      const file = `${basename(dirname(id))}/${basename(id)}`;
      let marked = code;
      for (const { callee, arguments: given } of logCalls(
        parseAst(code, { lang: 'ts' }),
      ).reverse()) {
        const line = code.slice(0, callee.property.start).split('\n').length;
        const { end } = given.at(-1);
        const place = `${given.length === 1 ? ', undefined' : ''}, '${file}:${line}'`;
        marked = marked.slice(0, end) + place + marked.slice(end);
      }
      return marked;
    },
  },
};

/** In the order in which they end. Logs are known by their names. */
function logCalls(node) {
  if (node === null || typeof node !== 'object') return [];
  const inside = Object.values(node).flatMap(logCalls);
  if (node.type !== 'CallExpression' || node.callee.type !== 'MemberExpression') return inside;
  const { object, property, computed } = node.callee;
  const name = (object.property ?? object).name;
  const isLog = /log$/i.test(name ?? '') && (computed || LEVELS.includes(property.name));
  return isLog ? [...inside, node] : inside;
}

/**
 * A native module lies where it was installed. Which file it is takes longer to find out than to
 * load it, and mostly it is the plain one.
 */
const natives = {
  name: 'natives',
  resolveId: {
    filter: { id: /^(\.|classic-level)\/binding(\.js)?$/ },
    /** @type {(id: string) => string | object} */
    handler: (id) => (id === './binding' ? 'native:classic-level' : { id, external: true }),
  },
  load: {
    filter: { id: /^native:/ },
    handler: () => `
      const { platform, arch } = process;
      const usual = 'classic-level/prebuilds/' + platform + '-' + arch + '/classic-level.node';
      try {
        module.exports = require(usual);
      } catch {
        module.exports = require('classic-level/binding.js');
      }`,
  },
};

/**
 * Faces for test runners, and the thread of a member, bring no second etcd along.
 * @type {(extension: string) => import('rolldown').Plugin}
 */
const itself = (extension) => ({
  name: 'itself',
  resolveId: {
    filter: { id: /^\.\/(embed\/)?embed\.ts$/ },
    handler: (_, importer) =>
      /(fixture|thread)\.ts$/.test(importer ?? '')
        ? { id: extension === '.mjs' ? './index.mjs' : './index.js', external: true }
        : null,
  },
});

/**
 * With these pino would write by itself, and grpc-js would tell of its own state. Loading them
 * takes longer than the rest of both.
 */
const unused = {
  name: 'unused',
  load: {
    filter: {
      id: /\/node_modules\/(sonic-boom|thread-stream|on-exit-leak-free|@grpc\/proto-loader)\//,
    },
    handler: () => 'module.exports = class {};',
  },
};

/** Modules of Node that a start does without: each is loaded where the program first uses it. */
const LATER =
  /^let (node_(?:child_process|dns_promises|perf_hooks|stream_promises|tls|zlib)) = (.*);\n/gm;

/**
 * As `src/launch.ts` runs it: a function, and in ASCII alone, which is read without decoding and
 * which V8 keeps in half the memory.
 * @type {(code: string) => string}
 */
function launchable(code) {
  // In parentheses, as `new` would take what loads the module for a class of its own.
  const later = new Map([...code.matchAll(LATER)].map(([, name, load]) => [name, `(${load})`]));
  const lazy = code
    .replace(LATER, '')
    .replace(/\bnode_\w+(?=\.)/g, (name) => later.get(name) ?? name)
    // V8 forgets who answers these when it starts from what was compiled.
    .replace(/\bimport(?=\("node:)/g, '(async (id) => require(id))');
  const ascii = lazy.replace(/[^\0-\x7f]/g, (unit) => {
    return `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`;
  });
  // Node's global `Buffer` is a getter, which each use would call.
  const head = "'use strict';const { Buffer } = globalThis;";
  return `(function (exports, require, module, __filename) {${head}${ascii}\n})`;
}

// Node starts a program that is no ES module sooner: it does without the loader for those.
writeFileSync(join(DIST, 'package.json'), '{"type":"commonjs"}\n');

const PROGRAMS = ['etcd', 'etcdctl', 'etcdutl'];
const folders = new Set();
for (const [entry, file] of [
  ...PROGRAMS.map((program) => [program, `${program}.cjs`]),
  ...PROGRAMS.map((program) => ['launch', `${program}.js`]),
  // By this name, a path to it is good for both `import` and `require`.
  ['index', 'index.js'],
  ['index', 'index.mjs'],
  ['thread', 'thread.mjs'],
  ['vitest', 'vitest.mjs'],
  ['node-test', 'node-test.cjs'],
  ['node-test', 'node-test.mjs'],
  ['jest', 'jest.cjs'],
  ['jest', 'jest.mjs'],
]) {
  const extension = extname(file);
  const bundle = await rolldown({
    input: join(ROOT, 'src', `${entry}.ts`),
    platform: 'node',
    external: [...Object.keys(dependencies).filter((name) => name !== 'classic-level'), 'vitest'],
    transform: { target: 'node20' },
    plugins: [callers, natives, itself(extension), unused],
  });
  const { output } = await bundle.write({
    dir: DIST,
    format: extension === '.mjs' ? 'esm' : 'cjs',
    entryFileNames: file,
    chunkFileNames: `${entry}-[name]${extension}`,
    comments: !PROGRAMS.includes(entry),
  });
  await bundle.close();
  noteFolders(output);
  if (PROGRAMS.includes(entry)) {
    for (const { fileName, code } of output) writeFileSync(join(DIST, fileName), launchable(code));
  }
}
await bundlePage();

/** Whose licences are needed. */
function noteFolders(output) {
  for (const id of output.flatMap(({ moduleIds = [] }) => moduleIds)) {
    const [folder] = /^.*\/node_modules\/(?:@[^/]+\/)?[^/]+/.exec(id) ?? [];
    if (folder !== undefined) folders.add(folder);
  }
}

/** The page that a member serves: all but the first file have a hash of their content as name. */
async function bundlePage() {
  const [from, to] = [join(ROOT, 'src/ui'), join(DIST, 'ui')];
  rmSync(to, { recursive: true, force: true });
  mkdirSync(to, { recursive: true });
  const bundle = await rolldown({
    input: join(from, 'main.tsx'),
    platform: 'browser',
    transform: { target: 'es2023' },
  });
  const { output } = await bundle.generate({ format: 'esm', minify: true });
  await bundle.close();
  noteFolders(output);
  let html = readFileSync(join(from, 'index.html'), 'utf8');
  const add = (name, text) => {
    const hash = createHash('sha256').update(text).digest('hex').slice(0, 12);
    const hashed = name.replace('.', `-${hash}.`);
    writeFileSync(join(to, hashed), text);
    html = html.replace(name, hashed);
  };
  add('main.js', output[0].code);
  add('style.css', readFileSync(join(from, 'style.css'), 'utf8'));
  writeFileSync(join(to, 'index.html'), html);
}

const licences = [...folders].sort().map((folder) => {
  const { name, version } = JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'));
  const file = readdirSync(folder).find((each) => /^licen[cs]e/i.test(each));
  if (file === undefined) throw new Error(`${name} has no licence`);
  return `${name} ${version}\n\n${readFileSync(join(folder, file), 'utf8').trim()}\n`;
});
writeFileSync(join(DIST, 'licenses.txt'), licences.join(`\n${'-'.repeat(80)}\n\n`));
