/** An etcd for each test, in the runners that people use, and for programs in any language. */

import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { createContext, runInContext, runInNewContext } from 'node:vm';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { test } from '../../src/vitest.ts';

const run = promisify(execFile);
let folder = '';

beforeAll(async () => {
  // Inside of the package, so that it is found by its name.
  folder = await mkdtemp(join(process.cwd(), '.runners-'));
});

afterAll(() => rm(folder, { recursive: true }));

describe('the Vitest fixture', () => {
  test('gives a test an empty store', async ({ client }) => {
    expect(await client.put('a', 'b')).toMatchObject({ revision: 2 });
  });

  test('gives the next test a fresh store that runs in real time', async ({ etcd, client }) => {
    expect(await client.get('a')).toBeNull();
    await expect(etcd.advance('1s')).rejects.toThrow('manual');
  });

  const manual = test.extend({ etcdOptions: { time: 'manual' } as const });
  manual('accepts etcdOptions, such as manual time', async ({ etcd }) => {
    await etcd.advance('1s');
  });
});

const STORY = `
  test('is empty', async ({ client }) => { await client.put('a', 'b'); });
  test('has its options', { time: 'manual' }, async ({ etcd, client }) => {
    if (await client.get('a') !== null) throw new Error('not empty');
    await etcd.advance('1h');
  });
  test('fails', async ({ client }) => { await client.get('k'); throw new Error('on purpose'); });
`;

describe('the node:test fixture', () => {
  it('gives a store to each test, and prints the etcd log of a test that fails', async () => {
    const path = join(folder, 'story.mjs');
    await writeFile(path, `import { test } from 'etcd-node/node-test';${STORY}`);
    const { NODE_TEST_CONTEXT: _, ...env } = process.env;
    // Not in the checkout, where `npm start` leaves a data directory that the kit warns about.
    const told = await run('node', [path], { env, cwd: folder }).catch((error: unknown) => error);
    const { stdout, stderr } = told as { readonly stdout: string; readonly stderr: string };
    expect(stdout).toMatch(/pass 2\n[\s\S]*fail 1\n/);
    expect(stderr).toMatch(/^The last lines of etcd's log:\ninfo ready to serve client requests/);
    expect(stderr).toMatch(/The end of etcd's call log:.*became the leader.*range "k": OK/s);
  });

  it('supports skip, only and timeouts, and closes the store after a timeout', async () => {
    const path = join(folder, 'options.mjs');
    const source = `import { test } from 'etcd-node/node-test';
      test('other', async () => console.log('must not run'));
      test.skip('skipped', { only: true }, async () => console.log('must not run'));
      test.only('hangs', { keepAlive: true, timeout: 123 }, () => new Promise(() => {}));`;
    await writeFile(path, source);
    const { NODE_TEST_CONTEXT: _, ...env } = process.env;
    const { stdout } = await run('node', ['--test-only', path], { env }).catch((error) => error);
    expect(stdout).toContain('timed out after 123ms');
    expect(stdout).not.toContain('must not run');
  });
});

describe('Jest', () => {
  // In its environment for browsers, all but what belongs to the language comes from outside.
  it('can run the library in a VM context with separate globals', async () => {
    const language = new Set(runInNewContext('Object.getOwnPropertyNames(globalThis)'));
    const others = Object.getOwnPropertyNames(globalThis).filter((name) => !language.has(name));
    const context = createContext(
      Object.fromEntries(others.map((name) => [name, Reflect.get(globalThis, name)])),
    );
    const files = new Map<string, { exports: unknown }>();
    const load = (file: string): unknown => {
      const known = files.get(file);
      if (known !== undefined) return known.exports;
      const module = { exports: {} };
      files.set(file, module);
      const outside = createRequire(file);
      const inside = (id: string): unknown =>
        id.startsWith('./') || id === '@grpc/grpc-js' ? load(outside.resolve(id)) : outside(id);
      const source = `(function (exports, require, module, __filename) {${readFileSync(file)}\n})`;
      runInContext(source, context)(module.exports, inside, module, file);
      return module.exports;
    };
    const { startEtcd } = load(
      join(process.cwd(), 'dist/index.js'),
    ) as typeof import('../../src/index.ts');
    const etcd = await startEtcd({ dataDir: join(folder, 'data') });
    await etcd.client.put(Buffer.from('a'), new Uint8Array([98]));
    const found = await etcd.client.get('a');
    await etcd.close();
    expect(found).toBe('b');
  });

  it('gives a store to each test', async () => {
    const path = join(folder, 'story.cjs');
    // As Jest does it: its functions are global.
    const jest = `const tests = [];
      globalThis.test = (name, run) => tests.push([name, run]);
      const { test } = require('etcd-node/jest');
      (() => {${STORY}})();
      (async () => {
        for (const [name, run] of tests) {
          console.log(name, await run().then(() => 'passed', ({ message }) => message));
        }
      })();`;
    await writeFile(path, jest);
    const { stdout } = await run('node', [path]);
    expect(stdout).toBe('is empty passed\nhas its options passed\nfails on purpose\n');
  });
});

describe('the fixture options unhitFaults and behaveAs', () => {
  const BODY = `async ({ etcd, client }) => {
    etcd.fail(fault);
    await client.rpc.txn({ success: [{ request: { case: 'requestPut', value: { key: 'a' } } }] })
      .catch(() => {});
  }`;
  const SOURCE = `const body = (fault) => ${BODY};
    check('fails', {}, body({ method: 'put', key: 'a' }));
    check('has no log', { callLogSize: 0 }, body({ method: 'put' }));
    check('ignores', { unhitFaults: 'ignore' }, body({ method: 'put' }));
    check('hits', {}, body({ isWrite: true }));
    const hasOldErrors = (expected) => async ({ etcd }) => {
      const response = await fetch(etcd.clientUrls[0] + '/v3/kv/put', { method: 'POST' });
      if ('error' in await response.json() !== expected) throw new Error('other behaviour');
    };
    check('is as etcd', {}, hasOldErrors(false));
    check('is itself', { behaveAs: 'etcd-node' }, hasOldErrors(true));
    check('misspells', { unhitFaults: 'error' }, body({ isWrite: true }));
    check('throws', {}, async ({ etcd }) => {
      etcd.pause().clear();
      throw new Error('on purpose');
    });`;
  const NEAR = /fail\(.*"put".* was never hit.*came close:.* txn "a": OK.*isWrite: true/s;

  /** Runs the tests in a runner, and prints a line of JSON with the errors of each. */
  const RUNNERS = {
    Jest: `import { test } from 'etcd-node/jest';
      const tests = [];
      globalThis.test = (name, run) => tests.push([name, run]);
      const check = test;
      ${SOURCE}
      for (const [name, run] of tests) {
        console.log(JSON.stringify([name, await run().then(() => '', ({ message }) => message)]));
      }`,
    Vitest: `import { afterAll } from 'vitest';
      import { test } from 'etcd-node/vitest';
      const check = (name, etcdOptions, body) => test.extend({ etcdOptions })(name, body);
      ${SOURCE}
      afterAll(({}, { tasks }) => {
        for (const { name, result: { errors = [] } } of tasks) {
          process.stdout.write(JSON.stringify([name, errors.map((e) => e.message).join()]) + '\\n');
        }
      });`,
  };

  it.each(['Jest', 'Vitest'] as const)(
    'take effect for each test in %s',
    async (runner) => {
      const path = join(folder, `${runner}.test.mjs`);
      await writeFile(path, RUNNERS[runner]);
      await writeFile(join(folder, 'vitest.config.mjs'), 'export default {};');
      const vitest = [join(process.cwd(), 'node_modules/vitest/vitest.mjs'), 'run', '--no-cache'];
      const args = runner === 'Jest' ? [path] : [...vitest, '--testTimeout=60000', path];
      const options = { cwd: folder, timeout: 100_000 };
      const { stdout, stderr } = await run('node', args, options).catch((error) => error);
      const lines: string[] = stdout.match(/^\[".*/gm) ?? [];
      expect(Object.fromEntries(lines.map((line) => JSON.parse(line))), stderr).toEqual({
        fails: expect.stringMatching(NEAR),
        'has no log': expect.stringMatching(/never hit, so it tested nothing\..*$/),
        ignores: '',
        hits: '',
        'is as etcd': '',
        'is itself': '',
        misspells: expect.stringContaining('must be one of fail, ignore'),
        throws: 'on purpose',
      });
      expect(stderr).toContain('default.pause() was never hit');
    },
    120_000,
  );

  it('take effect for each test in node:test', async () => {
    const path = join(folder, 'unhit.mjs');
    await writeFile(path, `import { test as check } from 'etcd-node/node-test';${SOURCE}`);
    const { NODE_TEST_CONTEXT: _, ...env } = process.env;
    const args = ['--test-reporter=tap', path];
    const { stdout } = await run('node', args, { env }).catch((error) => error);
    expect(stdout.match(/(?<=^ok \d - ).*/gm)).toEqual([
      'ignores',
      'hits',
      'is as etcd',
      'is itself',
    ]);
    expect(stdout).toMatch(NEAR);
  });
});

describe('clusterTest', () => {
  const SOURCE = `import assert from 'node:assert/strict';
    const options = { behaveAs: '3.7', time: 'manual', orderSeed: 7 };
    let earlier;
    check('has three members', options, async ({ cluster, client }) => {
      earlier = cluster;
      await client.put('passing', '1');
      assert.deepEqual([cluster.names.length, await cluster.dump()], [3, { passing: '1' }]);
    });
    check('is new, and has its size', { ...options, size: 2 }, async ({ cluster }) => {
      assert.deepEqual([cluster.names.length, await cluster.dump()], [2, {}]);
      await assert.rejects(earlier.leader(), /is closed/);
    });
    check('misses a fault', options, async ({ cluster, client }) => {
      cluster.fail({ method: 'txn' });
      await client.put('failing', '1');
      await cluster.crash('m3');
    });`;
  /** Each prints its results in the TAP format. */
  const RUNNERS = {
    'node-test': `import { clusterTest as check } from 'etcd-node/node-test';${SOURCE}`,
    jest: `import { clusterTest as check } from 'etcd-node/jest';
      const tests = [];
      globalThis.test = (_, run) => tests.push(run);
      ${SOURCE}
      for (const run of tests) console.log(await run().then(() => 'ok', () => 'not ok'));`,
    vitest: `import { clusterTest } from 'etcd-node/vitest';
      const check = (name, etcdOptions, body) => clusterTest.extend({ etcdOptions })(name, body);
      ${SOURCE}`,
  };

  it.each(Object.entries(RUNNERS))(
    'runs tests against a cluster in %s, and prints the logs of only the failed test',
    { timeout: 120_000 },
    async (runner, source) => {
      const path = join(folder, `cluster-${runner}.test.mjs`);
      await writeFile(path, source);
      await writeFile(join(folder, 'vitest.config.mjs'), 'export default {};');
      const vitest = [join(process.cwd(), 'node_modules/vitest/vitest.mjs'), 'run', '--no-cache'];
      const args =
        runner === 'vitest'
          ? [...vitest, '--testTimeout=60000', '--reporter=tap-flat']
          : ['--test-reporter=tap'];
      const { NODE_TEST_CONTEXT: _, ...env } = process.env;
      const options = { cwd: folder, env, timeout: 100_000 };
      const { stdout, stderr } = await run('node', [...args, path], options).catch(
        (error) => error,
      );
      expect(stdout.match(/^(not )?ok/gm), stdout + stderr).toEqual(['ok', 'ok', 'not ok']);
      expect(stderr).toMatch(/ETCD_NODE_ORDER_SEED=7\nThe fault .* was never hit/);
      expect(stderr).toMatch(
        /etcd's log:.*m3 info closed.*call log:.*put "failing": OK.*m3 crashed/s,
      );
      expect(stderr).not.toMatch(/passing|simple token is not/);
    },
  );
});

it('import and require give the same copy of the library', async () => {
  const source = `import assert from 'node:assert/strict';
    import { createRequire } from 'node:module';
    for (const name of ['etcd-node', 'etcd-node/jest', 'etcd-node/node-test']) {
      assert.deepEqual({ ...(await import(name)) }, { ...createRequire(import.meta.url)(name) });
    }
    const etcd = await (await import('etcd-node')).startEtcd();
    const error = await etcd.client.rpc.leaseRevoke({ id: 1n }).catch((error) => error);
    await etcd.close();
    console.log(String(error instanceof createRequire(import.meta.url)('etcd-node').ClientError));`;
  await writeFile(join(folder, 'both.mjs'), source);
  expect((await run('node', ['both.mjs'], { cwd: folder })).stdout).toBe('true\n');
});

describe('etcd-node run', () => {
  const etcdNode = (...words: string[]) => run('node', ['dist/etcd.js', 'run', ...words]);

  it("runs a program against a cluster, and exits with the program's code", async () => {
    const script = `const urls = process.env.ETCD_ENDPOINTS.split(',');
      Promise.all(urls.map((url) => fetch(url + '/version'))).then((answers) => {
        console.log(answers.map(({ status }) => status).join());
        process.exit(3);
      });`;
    const ended = etcdNode('--members', '3', '--', 'node', '-e', script);
    await expect(ended).rejects.toMatchObject({ code: 3, stdout: '200,200,200\n' });
  });

  it('prints its usage, and exits with 127 for a missing program', async () => {
    await expect(etcdNode('pytest')).rejects.toMatchObject({
      code: 2,
      stderr: expect.stringMatching(/^Error: /),
    });
    expect((await etcdNode('--help')).stdout).toMatch(/^ {2}etcd-node run /m);
    await expect(etcdNode('--', join(tmpdir(), 'nothing'))).rejects.toMatchObject({ code: 127 });
  });
});
