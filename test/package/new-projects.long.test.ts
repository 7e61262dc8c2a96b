// New Python and Go projects outside the checkout, with the commands and tests of docs/testing/other-languages.md.
import { cp, mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { ETCD_3_4, ETCD_3_7 } from '../support/etcd-programs.ts';
import { commandsOf, firstCode } from '../support/markdown.ts';
import { run } from './installation.ts';

const page = await readFile('docs/testing/other-languages.md', 'utf8');
const root = await mkdtemp(join(tmpdir(), 'etcd-new-projects-'));
beforeAll(async () => {
  const only = ['--only=wheel', '--only=linux-wheel', '--only=archive', `--arch=${process.arch}`];
  await run(['node', 'scripts/package.mjs', '--out', root, ...only], process.cwd());
}, 600_000);
afterAll(() => rm(root, { recursive: true }));

function shell(script: string, project: string): Promise<string> {
  const surroundings = 'unset ETCD_NODE_CMD ETCD_CONTROL_URL';
  return run(['bash', '-ec', `${surroundings}\n${script.replaceAll('/path/to', root)}`], project);
}

function follow(heading: string, project: string): Promise<string> {
  const commands = commandsOf(page, { after: heading }).flatMap((line) => line.split(/&&|;/));
  expect(commands.length).toBeLessThanOrEqual(3);
  return shell(commands.join('\n'), project);
}

const failure = (stream: 'stdout' | 'stderr', text: string) => ({
  [stream]: expect.stringContaining(text),
});

describe('a Python project', () => {
  const project = join(root, 'my python');
  const test = firstCode(page, 'python', {});
  const withoutNode = (script: string, venv = '.venv') =>
    shell(`PATH="$PWD/${venv}/bin"\n${script}`, project);

  it('set up with the documented commands passes a correct test and fails a wrong one', async () => {
    await mkdir(project);
    await writeFile(join(project, 'test_job.py'), test);
    expect(await follow('## pytest', project)).toContain('1 passed');
    await writeFile(join(project, 'wrong.py'), test.replace('"done"', '"lost"'));
    const wrong = shell('.venv/bin/pytest wrong.py', project);
    await expect(wrong).rejects.toMatchObject(failure('stdout', '1 failed'));
  });

  it('can install and use the plugin without upgrading from pytest 7', async () => {
    const script = `python3 -m venv .old; .old/bin/pip install -q pytest==7.3.2
      .old/bin/pip install -q /path/to/*-any.whl; .old/bin/pytest`;
    expect(await shell(script, project)).toMatch(/pytest-7\.3\.2.*1 passed/s);
    const suite = `-p pytester -p no:cacheprovider '${resolve('fixtures/python/tests')}'`;
    const server = `ETCD_NODE_CMD="'$PWD/.old/bin/etcd-node'"`;
    expect(await shell(`${server} .old/bin/python -B -m pytest ${suite}`, project)).toMatch(
      / \d+ passed/,
    );
  });

  it.each(['.venv', '.old'])('can run etcd-node, etcdctl and etcdutl from %s', async (venv) => {
    const active = (script: string) =>
      venv === '.venv' ? withoutNode(script) : shell(`. ${venv}/bin/activate\n${script}`, project);
    expect(await active('etcdctl version')).toContain('3.7.5');
    await active(`etcd-node run --auth --data-dir data${venv} -- etcdctl snapshot save a.db`);
    expect(await active('etcdutl snapshot status a.db -w json')).toContain('"totalKey":0');
    expect(await active('etcd-node go-package')).toContain('etcdtest.go');
    await expect(active('etcd-node run -- /bin/sh -c "exit 7"')).rejects.toMatchObject({ code: 7 });
  });

  it('runs parallel stores in the threads of the executable', async () => {
    const parallel = `def test_threads(etcd_control):
      etcd_control.store()
      other = etcd_control.store(auth=True, tls=True)
      other.put("a", "1")
      assert (other.path, other.dump()) == ("/stores/1-1", {"a": "1"})`;
    await writeFile(join(project, 'parallel.py'), parallel);
    expect(await withoutNode('pytest parallel.py')).toContain('1 passed');
  });

  it('gets the wheel with the executable from a directory, and the other one on macOS', async () => {
    const pick = '.venv/bin/pip download --no-deps --no-index -f /path/to pytest-etcd-node';
    expect(await shell(pick, project)).toMatch(/Saved .*manylinux_2_28/);
    expect(await shell(`${pick} --platform macosx_14_0_arm64`, project)).toMatch(/Saved .*-any/);
  });

  it('names the package that has libatomic, if that library cannot be loaded', async () => {
    await mkdir(join(project, 'broken'));
    await writeFile(join(project, 'broken/libatomic.so.1'), '');
    await expect(withoutNode('LD_LIBRARY_PATH=broken etcdctl version')).rejects.toMatchObject(
      failure('stderr', 'apt-get install libatomic1'),
    );
  });

  it("with the wheel for the host's Node reports a missing or old one", async () => {
    const old = (script: string) => withoutNode(script, '.old');
    const missing = 'none is on the PATH. Install it from';
    await expect(old('etcdctl version')).rejects.toMatchObject(failure('stderr', missing));
    await expect(old('pytest')).rejects.toMatchObject(failure('stdout', missing));
    await writeFile(join(project, '.old/bin/node'), '#!/bin/sh\necho v18.20.4', { mode: 0o755 });
    await expect(old('etcdutl')).rejects.toMatchObject(failure('stderr', 'is v18.20.4'));
    await shell(`ln -sf '${process.execPath}' .old/bin/node`, project);
    expect(await old('pytest')).toContain('1 passed');
  });
});

describe('a Go module', () => {
  const project = join(root, 'library');
  const test = firstCode(page, 'go', {});

  it('set up with the documented commands passes a correct test and fails a wrong one', async () => {
    await mkdir(project);
    await shell('go mod init example.com/app', project);
    await writeFile(join(project, 'app_test.go'), test);
    expect(await follow('## Go', project)).toMatch(/^ok\s+example\.com\/app\s/m);
    await writeFile(join(project, 'app_test.go'), test.replace('"done"', '"lost"'));
    await expect(shell('go test', project)).rejects.toMatchObject(failure('stdout', 'job:lost'));
  });

  it("that uses the fixture passes goleak's check for leaked goroutines", async () => {
    const checked = join(root, 'checked');
    await cp(project, checked, { recursive: true, filter: (path) => !/etcd(ctl|utl)$/.test(path) });
    await writeFile(join(checked, 'app_test.go'), test);
    const main = `package app
      import ("testing"; "go.uber.org/goleak")
      func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }`;
    await writeFile(join(checked, 'main_test.go'), main);
    expect(await shell('go get go.uber.org/goleak@v1.3.0; go test', checked)).toMatch(/^ok\s/m);
  });

  it('that uses the fixture does not break go mod tidy for its importers', async () => {
    const importer = join(root, 'importer');
    await mkdir(importer);
    await writeFile(join(project, 'app.go'), 'package app\n');
    await writeFile(join(importer, 'user.go'), 'package user\nimport _ "example.com/app"\n');
    const script = `export GOPROXY=off; go mod init user
      go mod edit -replace example.com/app=../library; go mod tidy; cat go.mod`;
    expect(await shell(script, importer)).toContain('require example.com/app');
  });
});

describe("the first page's failover test on Go's etcd", async () => {
  const firstPage = await readFile('docs/testing/README.md', 'utf8');
  const goModules = ['go.mod', 'go.sum'].map((name) => `'${resolve('examples/go', name)}'`);
  const languages = [
    {
      language: 'js',
      file: 'failover.test.mjs',
      setUp: `npm pack --ignore-scripts --silent '${process.cwd()}'; npm init -y; npm install ./*.tgz etcd3`,
      command: 'node --test --test-reporter=tap',
      passed: /# pass 1\n.*# skipped 0/s,
      mistake: ['.catch(() => {})', '.catch(() => (isStopped = true))'],
      embeddedOnly: ['await kit.cluster.leader(); //', 'kit.cluster.fail(); //'],
    },
    {
      language: 'python',
      file: 'test_failover.py',
      setUp: 'python3 -m venv .venv; .venv/bin/pip install -q /path/to/*manylinux*.whl etcd3gw',
      command: 'PATH="$PWD/.venv/bin" .venv/bin/pytest -rs',
      passed: /1 passed/,
      mistake: ['suppress(Etcd3Exception)', 'suppress()'],
      embeddedOnly: ['etcd_cluster.leader()  #', 'etcd_cluster.fail()  #'],
    },
    {
      language: 'go',
      file: 'app_test.go',
      setUp: `cp ${goModules.join(' ')} .; go mod edit -module example.com/app
        go mod edit -{droprequire,dropreplace}=etcd-node.invalid/etcdtest
        tar xzf /path/to/etcd-v*.tar.gz; etcd-v*/etcd go-package internal/etcdtest; go mod download`,
      command: 'go test -v .',
      passed: /--- PASS/,
      mistake: [
        '\t\t}\n\t\tcancel()',
        '\t\t} else {\n\t\t\tcancel()\n\t\t\treturn\n\t\t}\n\t\tcancel()',
      ],
      embeddedOnly: ['cluster.Leader(t) //', 'cluster.Fail(t, etcdtest.CallFault{}) //'],
    },
  ] as const;

  describe.each(languages)('in $language', (each) => {
    const project = join(root, `failover-${each.language}`);
    const test = firstCode(firstPage, each.language, {});
    const runOn = async (program: string, [from, to]: readonly [string, string] = ['', '']) => {
      expect(test).toContain(from);
      await writeFile(join(project, each.file), test.replace(from, to));
      return shell(`ETCD_NODE_PROGRAM='${program}' ${each.command} 2>&1`, project);
    };
    beforeAll(async () => {
      await mkdir(project);
      await shell(each.setUp, project);
    }, 600_000);

    it.each([
      ['3.4', ETCD_3_4],
      ['3.7', ETCD_3_7],
    ])("passes on %s, and fails with the members' log for a wrong service", async (_, program) => {
      expect(await runOn(program)).toMatch(each.passed);
      // Only Go's etcd names a Go file in its log.
      await expect(runOn(program, each.mistake)).rejects.toMatchObject({
        stdout: expect.stringMatching(/m\d \{"level":.*\.go:\d+.*elected leader/),
      });
    });

    it('fails with the reason if it needs the embedded server', async () => {
      await expect(runOn(ETCD_3_7, each.embeddedOnly)).rejects.toMatchObject(
        failure('stdout', 'fail() needs the embedded server'),
      );
    });

    it('fails if the program is missing, even after a pass on the embedded server', async () => {
      expect(await runOn('')).toMatch(each.passed);
      await expect(runOn(join(root, 'missing'))).rejects.toMatchObject(
        failure('stdout', 'there is no such program'),
      );
    });
  });
});
