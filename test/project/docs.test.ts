// The files, headings, messages and tests that the Markdown pages refer to exist.
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect, it } from 'vitest';
import { errors } from '../../src/base/errors.ts';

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

function proseOf(page: string): string {
  return read(page).replace(/^ *```[\s\S]*?^ *```/gm, '');
}

/** The anchors that GitHub gives to a page's headings. */
function anchorsOf(page: string): string[] {
  return captures(proseOf(page).toLowerCase(), /^#+ (.+)$/gm).map((heading) =>
    heading.replace(/[^\p{L}\p{N}_ -]/gu, '').replaceAll(' ', '-'),
  );
}

function resolves(page: string, link: string): boolean {
  const [file, anchor] = link.split('#');
  const target = file ? join(dirname(page), file) : page;
  if (!existsSync(join(ROOT, target))) return false;
  return anchor === undefined || anchorsOf(target).includes(anchor);
}

it('links lead to existing files and headings', () => {
  const links = [...readdirSync(ROOT), ...['docs', 'bench', 'test'].flatMap(filesUnder)]
    .filter((path) => path.endsWith('.md') && !path.includes('node_modules'))
    .flatMap((page) =>
      captures(proseOf(page), /\]\(([^):\s]+)\)/g).map((link) => ({ page, link })),
    );
  expect(links.length).toBeGreaterThan(50);
  expect(links.filter(({ page, link }) => !resolves(page, link))).toEqual([]);
  expect(resolves('README.md', 'missing.md')).toBe(false);
  expect(resolves('README.md', '#missing')).toBe(false);
});

it('the troubleshooting page quotes messages that are in the source', () => {
  const code = filesUnder('src')
    .filter((path) => /(?<!\.test)\.ts$/.test(path))
    .map((path) => read(path).replace(/^ *(\/\/|\/?\*).*/gm, ''))
    .concat(Object.values(errors).map(({ message }) => message))
    .join('\n')
    .replace(/\$\{[^{}]*\}/g, '…');
  const messages = captures(read('docs/troubleshooting.md'), /^\|([^|]+)\|/gm)
    .flatMap((cell) => captures(cell, /`([^`]+)`/g))
    .map((message) => message.replace(/^… | …$/g, ''));
  expect(messages.length).toBeGreaterThan(30);
  expect(messages.filter((message) => !code.includes(message))).toEqual([]);
});

it('the source files that a page names exist', () => {
  const files = ['src', 'test', 'bench', 'scripts', 'examples']
    .flatMap(filesUnder)
    .map((path) => `/${path.replaceAll('\\', '/')}`);
  const names = [...readdirSync(ROOT), ...filesUnder('docs')]
    .filter((path) => path.endsWith('.md') && path !== 'CHANGELOG.md')
    .flatMap((page) => captures(read(page), /`([\w-]+\/[\w./-]+\.(?:tsx?|mjs))`/g));
  expect(names.length).toBeGreaterThan(50);
  expect(names.filter((name) => !files.some((file) => file.endsWith(`/${name}`)))).toEqual([]);
});

it('each difference from etcd has its own ID and names its tests', () => {
  const rows = read('docs/compat.md')
    .split('\n\n')
    .filter((block) => block.startsWith('| id |'))
    .flatMap((table) => table.trim().split('\n').slice(2));
  expect(rows.length).toBeGreaterThan(10);
  expect(new Set(rows.map((row) => row.split('|')[1])).size).toBe(rows.length);
  for (const row of rows) expect(row).toMatch(/^\| [A-Z]\d+ \|.*\|( `\S+\.test\.ts`,?)+ \|$/);
});
