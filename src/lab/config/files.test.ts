// Without PostgreSQL and Patroni: whether the server takes the files of a lab and its containers.
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { parse } from 'yaml';
import { parseCommandLine } from '../../config/command-line.ts';
import { portsOf, writeFiles } from './files.ts';

const MEMBERS = ['etcd1', 'etcd2', 'etcd3'];
const COMPOSE = new URL('../../../docs/patroni/compose.yaml', import.meta.url);

let into: string;
beforeEach(() => {
  into = mkdtempSync(join(tmpdir(), 'etcd-lab-files-'));
});
afterEach(() => rmSync(into, { recursive: true }));

function configOf(args: readonly string[], env: Record<string, string>) {
  const read = (path: string): string => readFileSync(path, 'utf8');
  const parsed = parseCommandLine(args, env, read, {});
  if (parsed.kind !== 'run') throw new Error(JSON.stringify(parsed));
  expect(parsed.notes.map(({ msg }) => msg).join()).not.toContain('unrecognized');
  return parsed.config;
}

it.each([true, false])(
  'the lab writes etcd configuration files that the server accepts (TLS enabled: %s)',
  (isTls) => {
    const plan = { folder: '/lab', nodes: 3, members: 3, isTls, firstPort: 12_300 };
    writeFiles({ ...plan, dcs: 'etcd3', binDir: '', password: '0' }, into);
    for (const name of MEMBERS) {
      const config = configOf(['--config-file', join(into, `${name}.yml`)], {});
      expect(config.name).toBe(name);
      expect(config.trustedCaFile).toBe(isTls ? '/lab/tls/ca.crt' : '');
    }
    expect(new Set(portsOf(plan)).size).toBe(21);
  },
);

it("the server accepts each member's environment in compose.yaml", () => {
  const { services } = parse(readFileSync(COMPOSE, 'utf8'), { merge: true });
  for (const name of MEMBERS) {
    expect(configOf([], services[name].environment).name).toBe(name);
  }
});

it('compose.yaml builds each image from a Dockerfile, which needs no BuildKit', () => {
  const { services } = parse(readFileSync(COMPOSE, 'utf8'), { merge: true });
  for (const { build } of Object.values<{ build: unknown }>(services)) {
    expect(build).toBeTypeOf('string');
    const dockerfile = readFileSync(new URL(`${build}/Dockerfile`, COMPOSE), 'utf8');
    expect(dockerfile).not.toMatch(/^# *syntax=|--mount=|--link|--chmod|<</m);
  }
});
