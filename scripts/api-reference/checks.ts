/** Finds missing doc comments and defaults, and examples that do not compile. */

import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Item, ROOT } from './extract.ts';

/** Omitting a signal or a callback needs no explanation. */
const NEEDS_NO_DEFAULT = /\.(signal|setup|check|on[A-Z]\w+)$/;

const EXAMPLE_GLOBALS = `
declare const client: import('etcd-node').EtcdClient;
declare const etcd: import('etcd-node').Etcd;
`;

function withMembers(api: readonly Item[]): Item[] {
  return api.flatMap((item) => [
    item,
    ...item.members.map((member) => ({ ...member, name: `${item.name}.${member.name}` })),
  ]);
}

export function missingDocumentation(api: readonly Item[]): string[] {
  return withMembers(api).flatMap(({ name, summary, isOptional, type }) => {
    if (summary === '') return `${name} has no doc comment`;
    const needsDefault = isOptional && type !== null && !NEEDS_NO_DEFAULT.test(name);
    return needsDefault && !/default/i.test(summary) ? `${name} does not state its default` : [];
  });
}

/** Returns the code of each example, by a file name that begins with the name of its item. */
export function examplesOf(api: readonly Item[]): Map<string, string> {
  const examples = new Map<string, string>();
  for (const { name, tags } of withMembers(api)) {
    for (const [, text] of tags.filter(([tag]) => tag === 'example')) {
      const code = /^```ts\n(.*)```$/s.exec(text)?.[1];
      if (code === undefined) throw new Error(`the example of ${name} must be one fenced ts block`);
      examples.set(`${name.replace(/[^\w.]+/g, '-')}.${examples.size}.ts`, code);
    }
  }
  return examples;
}

/** Type-checks the examples against the copied package in `directory`. */
export function compileExamples(api: readonly Item[], directory: string) {
  const files = examplesOf(api).set('globals.d.ts', EXAMPLE_GLOBALS);
  for (const [name, code] of files) writeFileSync(join(directory, name), code);
  const flags = '--noEmit --strict --skipLibCheck --module nodenext --lib esnext --types node';
  const tsc = join(ROOT, 'node_modules/typescript/bin/tsc');
  const args = [tsc, '--ignoreConfig', ...flags.split(' '), ...files.keys()];
  return spawnSync(process.execPath, args, { cwd: directory, encoding: 'utf8', timeout: 120_000 });
}
