// Each program runs in its own network namespace, which has so few ports that it can take them all.
import { execFile, spawnSync } from 'node:child_process';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';

const FEW_PORTS = `ip link set lo up &&
  echo 40000 40199 > /proc/sys/net/ipv4/ip_local_port_range && exec "$@"`;
const UNSHARE = ['--net', 'sh', '-c', FEW_PORTS, 'sh'];
const PRELUDE = `
  import { once } from 'node:events';
  import { readdirSync } from 'node:fs';
  import { connect, createServer } from 'node:net';
  import { startCluster, startEtcd } from './dist/index.js';
  const portsOf = (etcd) => [...etcd.clientUrls, ...etcd.peerUrls].map((url) => +new URL(url).port);
  const outcome = (emitter, event) => once(emitter, event).then(() => event, ({ code }) => code);
  async function freePorts() {
    const servers = [];
    for (;;) {
      const server = createServer().listen(0, '127.0.0.1');
      if ((await outcome(server, 'listening')) !== 'listening') break;
      servers.push(server);
    }
    const ports = servers.map((server) => server.address().port);
    for (const server of servers) server.close();
    return ports;
  }
  const report = (result) => console.log(JSON.stringify(result));`;

async function run(program: string) {
  const node = [process.execPath, '--input-type=module', '-e', PRELUDE + program];
  const { stdout } = await promisify(execFile)('unshare', [...UNSHARE, ...node], {
    timeout: 20_000,
  });
  return JSON.parse(stdout);
}

const hasNamespaces = spawnSync('unshare', ['--net', 'true']).status === 0;

describe.runIf(hasNamespaces)("an embedded member's ports", { timeout: 30_000 }, () => {
  it.each(['stop', 'crash'])('stay reserved and refuse connections after a %s', async (how) => {
    const { own, free, connection } = await run(`
      const cluster = await startCluster(1, { unhitFaults: 'ignore' });
      const own = portsOf(cluster.member('m1'));
      await cluster.${how}('m1');
      const free = await freePorts();
      const connection = await outcome(connect(own[0], '127.0.0.1'), 'connect');
      await cluster.restart('m1');
      await cluster.close();
      report({ own, free, connection });`);
    expect(free.length).toBeGreaterThan(150);
    expect(own.map((port: number) => free.includes(port))).toEqual([false, false]);
    expect(connection).toBe('ECONNREFUSED');
  });

  it('are released on close', async () => {
    const { free, leaked } = await run(`
      await (await startEtcd()).close();
      const before = readdirSync('/proc/self/fd').length;
      const etcd = await startEtcd();
      await etcd.reset();
      await etcd.close();
      report({ leaked: readdirSync('/proc/self/fd').length - before, free: await freePorts() });`);
    expect(free).toHaveLength(200);
    expect(leaked).toBe(0);
  });
});
