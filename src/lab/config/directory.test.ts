import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { appliedConfigOf, readDirectory } from './directory.ts';
import { writeFiles } from './files.ts';

it("the lab can read Patroni's dynamic configuration while nodes are being rewound or cloned", () => {
  const folder = mkdtempSync(join(tmpdir(), 'etcd-lab-directory-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const plan = { folder, nodes: 3, members: 1, isTls: false, firstPort: 12_300 };
  writeFiles({ ...plan, dcs: 'etcd3', binDir: '', password: '0' }, folder);
  for (const [node, text] of Object.entries({ pg1: '', pg3: '{"ttl": 60}' })) {
    mkdirSync(join(folder, node, 'data'));
    writeFileSync(join(folder, node, 'data/patroni.dynamic.json'), text);
  }
  expect(appliedConfigOf(readDirectory(folder), 'pg1', 'pg2', 'pg3')).toEqual({ ttl: 60 });
});
