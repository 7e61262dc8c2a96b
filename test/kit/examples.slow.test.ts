// Every documented example of a cluster passes with each member as its first leader.
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { makeLeader } from '../support/first-leader.ts';
import { blocksOf, commandsOf, firstCode } from '../support/markdown.ts';
import { linkPrograms, runScript } from '../support/page.ts';
import { freePort } from '../support/ports.ts';
import { JEST, RUNNERS, runnerProject, VITEST } from '../support/runners.ts';

const read = (path: string): string => readFileSync(path, 'utf8');
const registry = read('examples/embedded/registry.js');
const pages = [
  'README.md',
  ...readdirSync('docs', { recursive: true }).map((path) => `docs/${path}`),
];
const examples = pages
  .filter((page) => page.endsWith('.md'))
  .flatMap((page) =>
    blocksOf(read(page)).flatMap(({ text }, i, blocks) => {
      const printed = blocks[i + 1]?.kind === 'text' ? blocks[i + 1]?.text : '';
      return /^import .*(startCluster|clusterTest|useCluster)/m.test(text)
        ? [{ page, text, printed }]
        : [];
    }),
  );

function ledBy(name: string, example: string): string {
  const hook = `beforeEach(async ({ cluster }) => void (await makeLeader(cluster, '${name}')));`;
  const source = example
    .replaceAll(' as const', '')
    .replace(/^import \{ (?:clusterTest as )?(clusterTest|test) .*etcd-node.*/m, `$&\n$1.${hook}`)
    .replace(
      /^(import \{ )(.* from 'node:test';[\s\S]*^const kit = useCluster.*)/m,
      `$1beforeEach as setUp, $2\nsetUp(async () => void (await makeLeader(kit.cluster, '${name}')));`,
    )
    .replace(/await startCluster\(.*\)(?=;)/, `await makeLeader($&, '${name}')`);
  expect(source).toContain('makeLeader');
  return `${source}\n${makeLeader}`;
}

it('the scan of the docs finds more than eight examples, including the test file of examples/embedded', () => {
  expect(examples.length).toBeGreaterThan(8);
  expect(examples.map(({ text }) => text)).toContain(read('examples/embedded/registry.test.js'));
});

// Go has no hook at the end of a test's body, so its examples defer Heal.
it('no example of the manual makes up for a default, or heals by hand', () => {
  const crutch =
    /behaveAs: '3.7'|"3\.7"|--behave-as.3\.7|time="real"|(?<!defer \w+)\.[hH]eal\(|\/heal\b/;
  const blocks = pages
    .filter((page) => page.endsWith('.md'))
    .flatMap((page) => blocksOf(read(page)));
  expect(blocks.filter(({ text }) => crutch.test(text))).toEqual([]);
});

describe.each(examples)('example %# in $page', ({ page, text, printed }) => {
  const tags = page === 'README.md' ? [] : ['ci-long'];
  const isTest = /^(test|clusterTest)\(/m.test(text);
  // Each leader is tried under another runner.
  it.each(RUNNERS.map((runner, i) => [`m${i + 1}`, isTest ? runner : 'node-test']))(
    'passes with %s as the leader under the runner %s',
    { tags },
    async (name, runner) => {
      const files = { 'a.test.js': ledBy(name, text), 'registry.js': registry };
      await using project = await runnerProject(runner, files);
      const { code, output, passed } = await project.run();
      expect([code, passed.length > 0], output).toEqual([0, isTest]);
      expect(output).toContain(printed);
    },
  );
});

it.each([
  [JEST, 'jest'],
  [VITEST, 'vi'],
])(
  "the example's etcd3 tests pass with the tutorial's fake timer settings under %s",
  { tags: 'ci-long' },
  async (runner, object) => {
    const cure = read('docs/tutorials/test-a-service.md').match(
      `${object}.useFakeTimers\\(\\{.*?\\}\\)`,
    );
    expect(cure).not.toBeNull();
    const head = runner === VITEST ? "import { vi } from 'vitest';" : '';
    const source = `${head}${read('examples/embedded/registry.test.js')}${cure}`;
    await using project = await runnerProject(runner, {
      'a.test.js': source,
      'registry.js': registry,
    });
    const { passed, output } = await project.run();
    expect(passed, output).toHaveLength(4);
  },
);

describe.each([
  ['hands the job over when a lease is lost', 'ignores its lost lease', /lease\.on\('lost'.*/, ''],
  ['drops an instance that has lost its network', 'ignores deletions', /names\.delete.*/, ''],
  [
    'catches up after a partition',
    'stops working at its first error',
    'work().catch(() => {})',
    'work().catch(() => (isStopped = true))',
  ],
  ['misses no instance while it starts', 'watches from the present', '.startRevision(next)', ''],
])("the tutorial's test '%s'", (name, mistake, right, wrong) => {
  const tags = mistake === 'ignores its lost lease' ? [] : ['ci-long'];
  it(`is the only one that fails for a service that ${mistake}`, { tags }, async () => {
    await using project = await runnerProject('node-test', {
      'a.test.js': read('examples/embedded/registry.test.js'),
      'registry.js': registry.replace(right, wrong),
    });
    const { failed, output } = await project.run();
    expect(failed, output).toEqual([name]);
  });
});

describe('the first page on testing', () => {
  const page = read('docs/testing/README.md');
  const test = firstCode(page, 'js', {});

  it("has the README's command, which runs a suite that also starts clusters of its own", async () => {
    const commands = commandsOf(page, {});
    expect(commandsOf(read('README.md'), {})).toEqual(commands);
    const port = await freePort();
    await using project = await runnerProject('node-test', {
      'package.json':
        '{ "type": "module", "scripts": { "test": "node --test-reporter=tap a.test.js" } }',
      'a.test.js': `${test}
        test('an existing test', async () => {
          const client = new Etcd3({ hosts: '127.0.0.1:${port}' });
          await client.put('a').value('1');
          client.close();
        });`,
    });
    await linkPrograms(join(project.cwd, 'bin'));
    const script = `PATH=$PWD/bin:$PATH\n${commands.join().replace('2379', String(port))}`;
    expect(await runScript(script, project.cwd)).toContain('# pass 2');
  });

  it('has a test that fails for a service that stops at its first error', {
    tags: 'ci-long',
  }, async () => {
    const wrong = test.replace('.catch(() => {})', '.catch(() => (isStopped = true))');
    await using project = await runnerProject('node-test', { 'a.test.js': wrong });
    const { failed, output } = await project.run();
    expect(failed, output).toHaveLength(1);
    expect(output).toContain('the service does not report');
  });
});

it.each([JEST, VITEST])("the manual's globalSetup gives a run of %s its store", async (runner) => {
  const test = `import { test } from 'node:test';
test('reaches the store', async () => {
  const response = await fetch(process.env.ETCD_ENDPOINTS + '/health');
  if (!response.ok) throw new Error('it is not healthy');
});`;
  await using project = await runnerProject(runner, { 'a.test.js': test });
  const save = (name: string, text: string) => writeFileSync(join(project.cwd, name), text);
  const globalSetup = './etcd-setup.mjs';
  save(globalSetup, firstCode(read('docs/testing/existing-suites.md'), 'js', {}));
  if (runner === JEST)
    save('package.json', JSON.stringify({ jest: { transform: {}, globalSetup } }));
  else save('vitest.config.js', `export default ${JSON.stringify({ test: { globalSetup } })};`);
  const { code, passed, output } = await project.run();
  expect([code, passed], output).toEqual([0, ['reaches the store']]);
});
