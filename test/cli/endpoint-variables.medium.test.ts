// A variable that etcdctl does not read must not send a command to the default endpoint.
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { checkDefaultIsMeant } from '../../src/cli/etcdctl/default-endpoint.ts';
import { startEtcd } from '../support/kit.ts';
import { Program } from '../support/program.ts';

const ETCDCTL = [process.execPath, join(import.meta.dirname, '../../dist/etcdctl.js')];
const OTHER = 'http://10.0.0.1:2379';

async function etcdctl(env: NodeJS.ProcessEnv, ...args: string[]) {
  let text = '';
  const onText = (more: string): void => {
    text += more;
  };
  const { code } = await new Program([...ETCDCTL, ...args], { env, onText }).ended;
  return { code, text };
}

// Without the refusal, the missing CA ends these commands before they dial the default endpoint.
it.each([
  ['3', 'ETCDCTL_ENDPOINT', ['--cacert=missing.pem', 'del', '--prefix', 'app/']],
  ['2', 'ETCDCTL_ENPOINTS', ['--ca-file=missing.pem', 'rm', '--recursive', 'app']],
])('etcdctl of API %s refuses %s, and names the cure', async (api, name, args) => {
  expect(await etcdctl({ ETCDCTL_API: api, [name]: OTHER }, ...args)).toEqual({
    code: 128,
    text: expect.stringContaining(
      `Error: ${name} is not read, so this command would go to 127.0.0.1:2379: ` +
        'rename it to ETCDCTL_ENDPOINTS, or give --endpoints\n',
    ),
  });
});

it('etcdctl runs beside ETCDCTL_ENDPOINT if it has endpoints, or needs none', async () => {
  await using etcd = await startEtcd({ enableV2: true });
  const [url = ''] = etcd.clientUrls;
  const old = { ETCDCTL_ENDPOINT: 'http://127.0.0.1:1' };
  const endings = [
    await etcdctl({ ...old, ETCDCTL_ENDPOINTS: url }, 'put', 'a', '1'),
    await etcdctl(old, `--endpoints=${url}`, 'put', 'b', '2'),
    await etcdctl(old, 'version'),
    await etcdctl({ ETCDCTL_API: '2', ETCDCTL_ENDPOINT: url }, 'set', 'c', '3'),
  ];
  expect(endings.map(({ code }) => code)).toEqual([0, 0, 0, 0]);
  expect(await etcd.dump()).toEqual({ a: '1', b: '2' });
});

it.each([
  ['ETCDCTL_END_POINTS', 'ETCDCTL_ENDPOINTS'],
  ['ETCD_CTL_ENDPOINT', 'ETCDCTL_ENDPOINTS'],
  ['ETCDCLT_ENDPOINTS', 'ETCDCTL_ENDPOINTS'],
  ['etcdctl_endpoints', 'ETCDCTL_ENDPOINTS'],
  ['ETCDCTL_PEERS', 'ETCDCTL_ENDPOINTS'],
  ['ETCDCTL_DISCOVER_SRV', 'ETCDCTL_DISCOVERY_SRV'],
])('%s is taken for %s', (name, meant) => {
  expect(() => checkDefaultIsMeant({ [name]: OTHER })).toThrow(`rename it to ${meant},`);
});

it.each([
  { ETCDCTL_ENDPOINT: '' },
  { ETCDCTL_ENDPOINT: '127.0.0.1:2379' },
  { ETCDCTL_ENDPOINT: 'https://localhost:2379/' },
  { ETCDCTL_PEERS: 'http://127.0.0.1:4001, http://127.0.0.1:2379' },
  { ETCD_ENDPOINTS: OTHER },
  { ETCDCTL_ENDPOINTS_B: OTHER, _ETCDCTL_ENDPOINTS: OTHER, ETCDCTL_ENDPOINT2: OTHER },
  { ETCDCTL_DISCOVERY_SRV_NAME: 'a' },
])('the default endpoint is used beside %j', (environment) => {
  expect(() => checkDefaultIsMeant(environment)).not.toThrow();
});
