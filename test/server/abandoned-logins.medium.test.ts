// Every request that costs a bcrypt hash is dropped if its client leaves while it waits.
import { request } from 'node:http';
import { connect } from 'node:http2';
import { createRequire } from 'node:module';
import { expect, it, onTestFinished, vi } from 'vitest';
import { BcryptPasswords, hashThreads } from '../../src/credentials/passwords.ts';
import { startEtcd } from '../support/kit.ts';
import { mustPost } from '../support/post.ts';

const bcrypt: { hash(password: Buffer, salt: string): Promise<string> } = createRequire(
  import.meta.url,
)('bcrypt');
const ROOT = { name: 'root', password: 'secret' };
const CLIENTS = 10;

/** Sends a request with the password "gone". */
type Send = (url: string) => { destroy(): unknown };

function http(method: string, path: string, body?: object): Send {
  const options = { method, agent: false, auth: body === undefined ? 'root:gone' : null };
  return (url) =>
    request(url + path, options)
      .on('error', () => undefined)
      .end(body && JSON.stringify(body));
}

const grpcLogin: Send = (url) => {
  const session = connect(url).on('error', () => undefined);
  const path = '/etcdserverpb.Auth/Authenticate';
  session
    .request({ ':method': 'POST', ':path': path, 'content-type': 'application/grpc' })
    .on('error', () => undefined)
    .end('\0\0\0\0\x0c\x0a\x04root\x12\x04gone');
  return session;
};

async function start(hasV2Auth: boolean): Promise<string> {
  const etcd = await startEtcd({ enableV2: true, bcryptCost: 4 });
  onTestFinished(() => etcd.close());
  const [url = ''] = etcd.clientUrls;
  const putV2 = async (path: string, body: object): Promise<void> => {
    const response = await fetch(`${url}/v2/auth/${path}`, {
      method: 'PUT',
      body: JSON.stringify(body),
    });
    expect(response.ok, await response.text()).toBe(true);
  };
  await putV2('users/root', { user: 'root', password: 'secret' });
  if (hasV2Auth) await putV2('enable', {});
  await mustPost(url, 'auth/user/add', ROOT);
  await mustPost(url, 'auth/user/grant', { user: 'root', role: 'root' });
  await mustPost(url, 'auth/enable');
  return url;
}

const gone = { name: 'root', password: 'gone' };

it.each([
  ['a gRPC login', grpcLogin],
  ['a JSON login', http('POST', '/v3/auth/authenticate', gone)],
  ['a new user', http('POST', '/v3/auth/user/add', gone)],
  ['a new password', http('POST', '/v3/auth/user/changepw', gone)],
  ['a v2 read', http('GET', '/v2/keys/a')],
  ['a v2 member list', http('GET', '/v2/members')],
  ['a new v2 user', http('PUT', '/v2/auth/users/new', { user: 'new', password: 'gone' })],
  ['a new v2 password', http('PUT', '/v2/auth/users/root', { user: 'root', password: 'gone' })],
])(
  'the server skips the queued password hash for %s if the client has disconnected',
  async (what, send) => {
    const url = await start(what === 'a v2 read');
    let release = (): void => {};
    const held = new Promise<void>((resolve) => {
      release = resolve;
    });
    const { hash } = bcrypt;
    const hashes = vi
      .spyOn(bcrypt, 'hash')
      .mockImplementation((...args) => held.then(() => hash(...args)));
    onTestFinished(() => {
      release();
      vi.restoreAllMocks();
    });
    const logIn = (): Promise<unknown> => mustPost(url, 'auth/authenticate', ROOT);
    const running = Array.from({ length: hashThreads() }, logIn);
    await expect.poll(() => hashes.mock.calls.length).toBe(running.length);

    const checks = vi.spyOn(BcryptPasswords.prototype, 'matches');
    const changes = vi.spyOn(BcryptPasswords.prototype, 'hash');
    const callers = () => [
      ...checks.mock.calls.map((args) => args[2]),
      ...changes.mock.calls.map((args) => args[1]),
    ];
    const clients = Array.from({ length: CLIENTS }, () => send(url));
    await expect.poll(() => callers().length).toBe(CLIENTS);
    for (const client of clients) client.destroy();
    await expect.poll(() => callers().every((caller) => caller?.cancelled)).toBe(true);
    release();
    await Promise.all([...running, logIn()]);
    expect(hashes.mock.calls.map(([password]) => String(password))).not.toContain('gone');
  },
);
