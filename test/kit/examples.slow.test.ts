// Every documented example of a cluster passes with each member as its first leader.
import { readdirSync, readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { makeLeader } from '../support/first-leader.ts';
import { blocksOf } from '../support/markdown.ts';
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

it("the example's takeover test fails for a service that ignores its lost lease", async () => {
  await using project = await runnerProject('node-test', {
    'a.test.js': read('examples/embedded/registry.test.js'),
    'registry.js': registry.replace(/lease\.on\('lost'.*/, ''),
  });
  const { failed, output } = await project.run();
  expect(failed, output).toEqual(['hands the job over when a lease is lost']);
});
