// The files, headings, messages and tests that the Markdown pages refer to exist.
import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect, it } from 'vitest';
import { errors } from '../../src/base/errors.ts';
import { linksOf, resolves, targetOf } from '../support/links.ts';

const ROOT = join(import.meta.dirname, '../..');

function read(path: string): string {
  return readFileSync(join(ROOT, path), 'utf8');
}

function filesUnder(directory: string): string[] {
  const names = readdirSync(join(ROOT, directory), { recursive: true, encoding: 'utf8' });
  return names.map((name) => join(directory, name));
}

function captures(text: string, pattern: RegExp): string[] {
  return [...text.matchAll(pattern)].map(([, capture = '']) => capture);
}

const MANIFEST: { files: string[]; dependencies: object } = JSON.parse(read('package.json'));
const links = [...readdirSync(ROOT), ...['docs', 'bench', 'examples', 'test'].flatMap(filesUnder)]
  .filter((path) => path.endsWith('.md') && !path.includes('node_modules'))
  .flatMap((page) => linksOf(ROOT, page));

it('links in the documentation lead to existing files and headings', () => {
  expect(links.length).toBeGreaterThan(50);
  expect(links.filter((link) => !resolves(ROOT, link))).toEqual([]);
  for (const link of ['missing.md', '#missing', '..']) {
    expect(resolves(ROOT, { page: 'README.md', link }), link).toBe(false);
  }
});

it('pages in the package link only to files in the package', () => {
  const isShipped = (path: string): boolean =>
    MANIFEST.files.some((entry) => join(path, '/').startsWith(join(entry, '/')));
  expect(['docs/README.md', 'test/cluster/sim/README.md'].map(isShipped)).toEqual([true, false]);
  const shipped = links.filter(({ page }) => isShipped(page));
  expect(shipped.filter((link) => !isShipped(targetOf(link)))).toEqual([]);
});

const PAGES = filesUnder('docs').filter((path) => path.endsWith('.md'));
const INDEX = join('docs', 'README.md');
/** The index leaves the API reference and the notes for maintainers to these lists. */
const LISTS = [INDEX, join('docs', 'api', 'README.md'), join('docs', 'internals', 'README.md')];

function unlisted(pages: readonly string[]): string[] {
  const listed = links.filter(({ page }) => LISTS.includes(page)).map(targetOf);
  return pages.filter((page) => page !== INDEX && !listed.includes(page));
}

it('the index lists every page in every folder of the manual, and no other page lies beside it', () => {
  expect(PAGES.filter((page) => dirname(page) === 'docs')).toEqual([INDEX]);
  expect(PAGES).toContain(join('docs', 'decisions', '0004-layers.md'));
  expect(unlisted(PAGES)).toEqual([]);
  const added = PAGES.map((page) => join(dirname(page), 'new.md'));
  expect(unlisted(added)).toEqual(added);
});

it('no page needs a clone of the repository to run a program', () => {
  expect(PAGES.filter((page) => /^[ $]*node dist\//m.test(read(page)))).toEqual([]);
});

it('the README gives the two commands that CI runs', () => {
  const commands = captures(read('README.md'), /^(npm ci && .*?) *(?:#.*)?$/gm);
  expect(commands.slice(0, 2)).toEqual(['npm ci && npm start', 'npm ci && npm test']);
});

it('the note on libraries lists the packages that a user installs', () => {
  const listed = captures(
    read('docs/decisions/0003-libraries.md'),
    /^\| `(\S+)` \|.*\| yes \|$/gm,
  ).sort();
  expect(listed).toEqual(Object.keys(MANIFEST.dependencies));
});

it('the troubleshooting and recovery pages quote messages that are in the source', () => {
  const code = filesUnder('src')
    .filter((path) => /(?<!\.test)\.ts$/.test(path))
    .map((path) => read(path).replace(/^ *(\/\/|\/?\*).*/gm, ''))
    .concat(Object.values(errors).map(({ message }) => message))
    .join('\n')
    .replace(/\$\{[^{}]*\}/g, '…');
  const messages = captures(
    read('docs/operating/troubleshooting.md') + read('docs/operating/recovery.md'),
    /^\|([^|]+)\|/gm,
  )
    .flatMap((cell) => captures(cell, /`([^`]+)`/g))
    .map((message) => message.replace(/^… | …$/g, ''));
  expect(messages.length).toBeGreaterThan(30);
  expect(messages.filter((message) => !code.includes(message))).toEqual([]);
});

it('every source file that the documentation names exists', () => {
  const files = ['src', 'test', 'bench', 'scripts', 'packaging', 'examples']
    .flatMap(filesUnder)
    .map((path) => `/${path.replaceAll('\\', '/')}`);
  const names = [...readdirSync(ROOT), ...filesUnder('docs')]
    .filter((path) => path.endsWith('.md') && path !== 'CHANGELOG.md')
    .flatMap((page) => captures(read(page), /`([\w-]+\/[\w./-]+\.(?:tsx?|mjs))`/g));
  expect(names.length).toBeGreaterThan(50);
  expect(names.filter((name) => !files.some((file) => file.endsWith(`/${name}`)))).toEqual([]);
});

it('each difference from etcd has its own ID and names its tests', () => {
  const rows = read('docs/reference/compat.md')
    .split('\n\n')
    .filter((block) => block.startsWith('| id |'))
    .flatMap((table) => table.trim().split('\n').slice(2));
  expect(rows.length).toBeGreaterThan(10);
  expect(new Set(rows.map((row) => row.split('|')[1])).size).toBe(rows.length);
  for (const row of rows) expect(row).toMatch(/^\| [A-Z]\d+ \|.*\|( `\S+\.test\.ts`,?)+ \|$/);
});

it('CONTRIBUTING.md gives the subject of each directory in test/', () => {
  const listed = captures(read('CONTRIBUTING.md'), /`test\/(\w+)`(?=.* \|$)/gm);
  const found = readdirSync(join(ROOT, 'test')).filter((name) => !name.startsWith('.'));
  expect(listed.sort()).toEqual(found.sort());
});

it("the installation page explains each package in npm's warning about install scripts", () => {
  const lock: Record<string, { hasInstallScript?: boolean; dev?: boolean }> = JSON.parse(
    read('package-lock.json'),
  ).packages;
  const names = Object.entries(lock)
    .filter(([, { hasInstallScript, dev }]) => hasInstallScript && !dev)
    .map(([path]) => path.replace(/.*node_modules\//, ''));
  const list = /^npm warns about .*\n\n(- .*\n)+/m.exec(read('docs/operating/install.md'))?.[0];
  for (const name of [...names, 'etcd-node']) expect(list).toContain(`\`${name}\``);
});
