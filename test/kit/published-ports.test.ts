// `serve --control` behind forwarded ports. Two loopback addresses stand for container and host.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { expect, it, onTestFinished } from 'vitest';
import { connect, startEtcd } from '../../src/index.ts';
import { FaultProxy } from '../../src/platform/fault-proxy.ts';
import { controlCaller } from '../support/control.ts';
import { post as gateway } from '../support/post.ts';

const NETWORK = `127.${1 + ((process.pid >> 8) % 250)}.${process.pid % 256}`;
const [INSIDE, OUTSIDE] = [`${NETWORK}.2`, `${NETWORK}.3`];
const token = 'chosen-by-the-test';

// Only Linux has all of 127.0.0.0/8.
it.runIf(process.platform === 'linux')(
  'etcd-node serve makes stores and client links reachable through forwarded --ports at --advertise-host',
  async () => {
    const forwarder = new FaultProxy(undefined, OUTSIDE);
    onTestFinished(() => forwarder.close());
    for (let port = 23_100; port <= 23_103; port++) {
      await forwarder.forward(`http://${INSIDE}:${port}`, port);
    }
    const flags = [`--host=${INSIDE}`, `--advertise-host=${OUTSIDE}`, '--ports=23100-23103'];
    const server = spawn(process.execPath, [
      'dist/etcd.js',
      'serve',
      '--control',
      `--control-token=${token}`,
      ...flags,
    ]);
    onTestFinished(() => void server.kill());
    const url = `http://${OUTSIDE}:23100`;
    expect(JSON.parse((await once(createInterface(server.stdout), 'line'))[0])).toMatchObject({
      ETCD_CONTROL_URL: url,
      ETCD_ENDPOINTS: `http://${OUTSIDE}:23101`,
    });
    const { post, close, send } = controlCaller({ url, token });

    const store = await post('/stores');
    const link = await post(`${store.path}/link`);
    await post(`${store.path}/reset`);
    for (const each of [store, link]) {
      expect(each.clientUrls).toEqual([expect.stringContaining(OUTSIDE)]);
      const list = await gateway(each, 'cluster/member/list', {});
      expect(await list.json()).toMatchObject({ members: [{ clientURLs: each.clientUrls }] });
    }
    expect(await post(`${link.path}/calls`)).toMatchObject({ calls: [{ method: 'memberList' }] });
    expect((await send('POST', '/stores')).body.error).toContain('23101-23103 are in use');
    await close(store.path);

    const secure = await post('/stores', { tls: true, seed: { a: '1' } });
    const { clientUrls, ca } = await post(`${secure.path}/fork`);
    await using client = connect(clientUrls, { tls: { ca } });
    expect(await client.get('a')).toBe('1');
  },
  90_000,
);

it.each([
  [{ host: '0.0.0.0' }, 'as advertiseHost'],
  [{ advertiseHost: 'http://localhost' }, 'must be a host name'],
  [{ ports: '9-1' }, 'must be a range'],
])('startEtcd() rejects the invalid network options %j', async (options, text) => {
  await expect(startEtcd(options)).rejects.toThrow(text);
});
