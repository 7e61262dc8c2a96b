// The API reference is complete and current. Under `npm run docs`, this file writes it first.
import {
  appendFileSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { beforeAll, describe, expect, it } from 'vitest';
import {
  compileExamples,
  examplesOf,
  missingDocumentation,
} from '../../scripts/api-reference/checks.ts';
import { controlPage, type OpenApi } from '../../scripts/api-reference/control-page.ts';
import { copyPackage, extractApi, type Item, ROOT } from '../../scripts/api-reference/extract.ts';
import { apiPages, linkTargets } from '../../scripts/api-reference/pages.ts';
import * as exported from '../../src/index.ts';
import { openApi } from '../../src/kit/control/openapi.ts';

const DOCS = join(ROOT, 'docs');

let directory: string;
let api: Item[];

function extractAfter(change: (declarations: string) => void): void {
  beforeAll(() => {
    directory = mkdtempSync(join(tmpdir(), 'api-reference-'));
    copyPackage(directory);
    change(join(directory, 'dist/esm'));
    api = extractApi(directory);
    return () => rmSync(directory, { recursive: true });
  });
}

function pages(description = openApi()): Map<string, string> {
  return apiPages(api).set('api/control.md', controlPage(description as OpenApi, linkTargets(api)));
}

function stalePages(expected: ReadonlyMap<string, string>): string[] {
  const paths = readdirSync(join(DOCS, 'api')).map((name) => `api/${name}`);
  const found = new Map(paths.map((path) => [path, readFileSync(join(DOCS, path), 'utf8')]));
  const all = new Set([...paths, ...expected.keys()]);
  return [...all].filter((path) => found.get(path) !== expected.get(path)).sort();
}

describe('the built package', () => {
  extractAfter(() => undefined);

  it('documents every export, member and default', () => {
    const names = [...Object.keys(exported), 'test (etcd-node/vitest)', 'EtcdOptions', 'Options'];
    expect(api.map(({ name }) => name)).toEqual(expect.arrayContaining(names));
    expect(missingDocumentation(api)).toEqual([]);
  });

  it('has examples that compile', () => {
    expect(examplesOf(api).size).toBeGreaterThan(20);
    expect(compileExamples(api, directory)).toMatchObject({ stdout: '', stderr: '', status: 0 });
  });

  it("documents the server's options as a list, without their computed types", () => {
    const text = pages().get('api/server-options.md');
    expect(text?.match(/^## .*/gm)).toEqual(['## Options']);
    expect(text).not.toMatch(/Computed|keyof/);
  });

  it('has current reference pages (npm run docs updates them)', () => {
    if (process.env['npm_lifecycle_event'] === 'docs') {
      for (const [path, text] of pages()) writeFileSync(join(DOCS, path), text);
    }
    expect(stalePages(pages())).toEqual([]);
  });
});

describe('a package with faulty documentation', () => {
  extractAfter((declarations) => {
    const replace = (file: string, from: string, to: string): void => {
      const path = join(declarations, file);
      writeFileSync(path, readFileSync(path, 'utf8').replace(from, to));
    };
    appendFileSync(join(declarations, 'index.d.ts'), 'export declare function added(): void;');
    appendFileSync(join(declarations, 'jest.d.ts'), 'export declare const other: number;');
    replace('client/admin.d.ts', 'interface Alarm {', '$& bare(): void;');
    replace('client/kv/txn.d.ts', 'interface PutOptions {', '$&\n/** Text. */\nfast?: boolean;');
    replace('client/namespace.d.ts', 'await client.delete(', 'await client.remove(');
  });

  it('is reported for missing comments and defaults', () => {
    expect(missingDocumentation(api).sort()).toEqual([
      'Alarm.bare has no doc comment',
      'PutOptions.fast does not state its default',
      'added has no doc comment',
      'other (etcd-node/jest) has no doc comment',
    ]);
  });

  it('is reported for an example that does not compile', () => {
    const { status, stdout } = compileExamples(api, directory);
    expect(stdout).toMatch(/^Namespace\.delete\..*'remove' does not exist/);
    expect(status).not.toBe(0);
  });

  it('is reported for pages that are outdated, missing or left over', () => {
    const expected = pages().set('api/missing.md', '');
    expected.delete('api/errors.md');
    expect(stalePages(expected)).toEqual([
      'api/README.md',
      'api/client.md',
      'api/errors.md',
      'api/missing.md',
      'api/test-kit.md',
    ]);
  });

  it('is reported for a request field of the control API without a description', () => {
    const text = JSON.stringify(openApi()).replace('the number of members', '');
    expect(() => pages(JSON.parse(text))).toThrow('size of POST /clusters has no description');
  });
});
