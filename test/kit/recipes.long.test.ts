// Each recipe of docs/testing/recipes.md fails with a client that has the fault which it looks for.
// test/project/pages.slow.test.ts runs the recipes as they are printed.
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { promisify } from 'node:util';
import { it } from 'vitest';
import { firstCode } from '../support/markdown.ts';

const PAGE = readFileSync('docs/testing/recipes.md', 'utf8');

it.concurrent.for([
  {
    recipe: 'A slow renewal',
    line: /^const lease = .*/m,
    faulty: `const lease = await client.lease(15, { keepAlive: false });
      const renew = () => lease.renew({ timeoutMs: 1000 }).then(() => setTimeout(5000)).then(renew);
      renew().catch(() => {});`,
    failure: /Error: .*leaseKeepAlive/,
  },
  {
    recipe: 'A black hole beyond the TTL',
    line: /^const lock = /m,
    faulty: 'const lock = new AbortController();',
    failure: /false !== true/,
  },
  {
    recipe: 'A cut with a compaction',
    line: /^const cache = .*/m,
    faulty: `const keys = Object.entries(await etcd.dump());
      const cache = { entries: () => keys };
      const watcher = client.watch({ prefix: 'app/' });
      await watcher.ready();
      watcher.next().catch(() => client.watch({ prefix: 'app/' }).ready());`,
    failure: /AssertionError.*app\/a/s,
  },
  {
    recipe: 'An expired token',
    line: /^const client = .*/m,
    faulty: `const { token } = await etcd.client.rpc.authenticate({ name: 'root', password: 'root' });
      const client = connect(link.clientUrls, { token });`,
    failure: /invalid auth token \(UNAUTHENTICATED in KV\/Put/,
  },
])(
  'the documented test recipe $recipe fails if a bug is planted in its client',
  async ({ recipe, line, faulty, failure }, { expect }) => {
    const code = firstCode(PAGE, 'js', { after: `## ${recipe}` });
    const args = ['--input-type=module', '--eval', code.replace(line, faulty)];
    const run = promisify(execFile)(process.execPath, args, { timeout: 120_000 });
    await expect(run).rejects.toMatchObject({ code: 1, stderr: expect.stringMatching(failure) });
  },
);
