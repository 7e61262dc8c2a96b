// The Dockerfile, built and run with podman, as compose files and Testcontainers use etcd's image.
import { execFile } from 'node:child_process';
import { chown, readFile } from 'node:fs/promises';
import { promisify } from 'node:util';
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest';
import { parse } from 'yaml';
import type { Program } from '../support/program.ts';
import { runtime } from './installation.ts';
import { BASE, PODMAN_MS_MAX, Podman } from './podman.ts';

const run = promisify(execFile);
const IMAGE = 'localhost/etcd-node';
const ROOT_IMAGE = `${IMAGE}:root`;
const READY = 'successfully notified init daemon';
const LOCKED_DOWN = ['--read-only', '--read-only-tmpfs=false', '--cap-drop=all'];
const ANY_CLIENT = [
  '--listen-client-urls=http://0.0.0.0:2379',
  '--advertise-client-urls=http://0.0.0.0:2379',
];

let podman: Podman;

beforeAll(async () => {
  podman = await Podman.open(await runtime(`node-linux-${process.arch}@26.15.1`));
  const build = ['build', '--network=none', await podman.npmCache(), `--build-arg=BASE=${BASE}`];
  await podman.run(...build, `--tag=${IMAGE}`, '.');
  await podman.run(...build, `--tag=${ROOT_IMAGE}`, '--build-arg=RUN_AS=0', '.');
}, PODMAN_MS_MAX);
afterEach(() => podman.removeContainers());
afterAll(() => podman?.close());

function etcdctl(container: string, ...args: string[]): Promise<string> {
  const patient = ['--dial-timeout=60s', '--command-timeout=60s'];
  return podman.run('exec', container, 'etcdctl', ...patient, ...args);
}

/** SIGTERM, as `docker stop` sends it. */
async function expectCleanStop(name: string, container: Program): Promise<void> {
  await podman.run('kill', '--signal=TERM', name);
  expect(await container.end(), container.log).toEqual({ code: 0, signal: null });
}

it("the image has the official image's command, ports, working directory and programs", async () => {
  const [{ Config }] = JSON.parse(await podman.run('image', 'inspect', IMAGE));
  expect(Config.Entrypoint ?? []).toEqual([]);
  expect(Config).toMatchObject({
    Cmd: ['/usr/local/bin/etcd'],
    ExposedPorts: { '2379/tcp': {}, '2380/tcp': {} },
    WorkingDir: '/var/lib/etcd',
    User: '65532:65532',
  });
  const script = 'cd /usr/local/bin; ./etcd --version; ./etcdctl version; ./etcdutl version';
  const output = await podman.run('run', '--network=none', IMAGE, 'sh', '-c', script);
  expect(output.match(/^etcd\w* version: 3\.7\.5$/gim)).toHaveLength(3);
});

it('a container keeps its data in a volume, with a read-only root and no capabilities', async () => {
  const options = [...LOCKED_DOWN, '--volume=data:/var/lib/etcd', IMAGE];
  const first = podman.start('first', ...options);
  await first.saw(READY);
  expect(await podman.run('exec', 'first', 'cat', '/proc/1/status')).toMatch(/^Uid:\t65532\t/m);
  await expect(podman.run('exec', 'first', 'touch', '/tmp/a')).rejects.toThrow('Read-only');
  await etcdctl('first', 'put', 'greeting', 'hello');
  await etcdctl('first', 'snapshot', 'save', 'backup.db');
  await podman.run('exec', 'first', 'etcdutl', 'snapshot', 'restore', 'backup.db', '--data-dir=r');
  await expectCleanStop('first', first);
  expect(first.messages).toContain('received signal; shutting down');

  await podman.start('second', ...options).saw(READY);
  expect(await etcdctl('second', 'get', 'greeting', '--print-value-only')).toBe('hello');
});

it("the image starts with the Testcontainers modules' commands, and logs what they wait for", async () => {
  const peers = ['--listen-peer-urls', '--initial-advertise-peer-urls'].flatMap((flag) => [
    flag,
    'http://0.0.0.0:2380',
  ]);
  const node = podman.start('node', IMAGE, 'etcd', '--name', 'etcd-test', ...peers, ...ANY_CLIENT);
  await node.saw('"status":"SERVING"');
  await node.ready();
  await etcdctl('node', 'endpoint', 'health');

  await podman.start('go', IMAGE, 'etcd', ...ANY_CLIENT, '--data-dir=/data.etcd').saw(READY);
  await podman.run('exec', 'go', 'chmod', 'o+rwx', '-R', '/data.etcd');
  await etcdctl('go', 'endpoint', 'health');
});

it('a container can write to new volumes mounted at the usual data paths', async () => {
  const paths = ['/var/etcd', '/etcd', '/etcd-data', '/etcd_data', '/data', '/data.etcd'];
  // Docker gives a new volume the owner of the image's directory.
  const volumes = paths.map((path, i) => `--volume=usual${i}:${path}`);
  const owners = await podman.run('run', '--network=none', IMAGE, 'stat', '-c%u', ...paths);
  expect(owners.split('\n')).toEqual(paths.map(() => '65532'));
  await podman.run(
    'run',
    '--network=none',
    ...volumes,
    IMAGE,
    'touch',
    ...paths.map((path) => `${path}/a`),
  );
});

it('a container logs "permission denied" on a root-owned mount, and starts there if built with RUN_AS=0', async () => {
  const mount = `--volume=${await podman.hostDirectory()}:/etcd`;
  const command = ['etcd', '-advertise-client-urls=http://etcd:2379', '-listen-client-urls'];
  command.push('http://0.0.0.0:2379', '--data-dir', '/etcd');
  const refused = podman.start('refused', mount, IMAGE, ...command);
  expect(await refused.end()).toEqual({ code: 1, signal: null });
  expect(refused.log).toMatch(/"fatal".*\/etcd.*permission denied/i);

  await podman.start('root', mount, ROOT_IMAGE, ...command).saw(READY);
  await etcdctl('root', 'endpoint', 'health');
});

it("a container starts on a mount like that of jetcd's launcher if run as root or as the mount's owner", async () => {
  const command = ['etcd', '--name', 'etcd0', ...ANY_CLIENT, '--data-dir', '/data.etcd'];
  const start = async (name: string, ...user: string[]) => {
    const directory = await podman.hostDirectory();
    await chown(directory, 1000, 1000);
    const options = [`--volume=${directory}:/data.etcd`, '--env=ETCD_LOGGER=zap', ...user];
    return podman.start(name, ...options, IMAGE, ...command);
  };
  const refused = await start('refused');
  expect((await refused.end()).code).toBe(1);
  expect(refused.log).toMatch(/permission denied.*"hint":".*owner/);

  for (const uid of [0, 1000]) {
    await (await start(`user${uid}`, `--user=${uid}`)).saw(READY);
    await podman.run('exec', `user${uid}`, 'chmod', 'o+rwx', '-R', '/data.etcd');
    await etcdctl(`user${uid}`, 'put', 'a', '1');
  }
});

it("a container can serve the test kit's control API", async () => {
  const kit = podman.start('kit', ...LOCKED_DOWN, IMAGE, 'etcd', 'serve', '--control');
  await kit.saw('}\n');
  const { ETCD_CONTROL_URL, ETCD_CONTROL_TOKEN } = JSON.parse(kit.output);
  const request = {
    method: 'POST',
    headers: { authorization: `Bearer ${ETCD_CONTROL_TOKEN}` },
    body: JSON.stringify({ seed: { a: '1' } }),
  };
  const script = `fetch('${ETCD_CONTROL_URL}/stores', ${JSON.stringify(request)})
    .then((response) => response.text()).then(console.log)`;
  const tests = ['run', '--rm', '--network=container:kit', BASE, 'node', '-e', script];
  const { clientUrls } = JSON.parse(await podman.run(...tests));
  expect(await etcdctl('kit', `--endpoints=${clientUrls}`, 'get', 'a')).toBe('a\n1');
  await expectCleanStop('kit', kit);
});

it('the Patroni compose file forms an etcd cluster that keeps serving after a member stops', async () => {
  const text = await readFile('docs/patroni/compose.yaml', 'utf8');
  const { services } = parse(text, { merge: true });
  const names = ['etcd1', 'etcd2', 'etcd3'];
  const hosts = names.map((name, i) => `--add-host=${name}:10.0.0.${i + 1}`);
  const members = names.map((name) => {
    const { build, environment } = services[name];
    expect(build).toBe('../..');
    const env = Object.entries(environment).map(([key, value]) => `--env=${key}=${value}`);
    return podman.start(name, ...hosts, ...env, IMAGE);
  });
  for (const member of members) await member.saw('etcd-node version');

  // A bridge in the first container joins the three networks.
  const pids = (await podman.run('inspect', '--format={{.State.Pid}}', ...names)).split('\n');
  const inside = (i: number, script: string) =>
    run('nsenter', [`--target=${pids[i]}`, '--net', 'sh', '-ec', script]);
  await inside(0, 'ip link add eth0 up type bridge; ip address add 10.0.0.1/24 dev eth0');
  for (const i of [1, 2]) {
    const pair = `ip link add to${i} type veth peer name eth0 netns ${pids[i]}`;
    await inside(0, `${pair}; ip link set to${i} master eth0 up`);
    await inside(i, `ip address add 10.0.0.${i + 1}/24 dev eth0; ip link set eth0 up`);
  }

  for (const member of members) await member.saw(READY);
  await etcdctl('etcd1', '--endpoints=etcd3:2379', 'put', 'leader', 'pg1');
  await podman.run('stop', '--time=60', 'etcd3');
  expect(await etcdctl('etcd2', 'get', 'leader', '--print-value-only')).toBe('pg1');
});
