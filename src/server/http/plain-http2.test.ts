import { once } from 'node:events';
import { connect } from 'node:http2';
import { expect, it, onTestFinished } from 'vitest';
import { startEtcd } from '../../../test/support/kit.ts';

it('an HTTP/2 request is served even if a header is named like a property of Object', async () => {
  await using etcd = await startEtcd({ memory: true, tls: true });
  const session = connect(String(etcd.clientUrls[0]), { rejectUnauthorized: false }).on(
    'error',
    () => undefined,
  );
  onTestFinished(() => session.destroy());
  const stream = session.request({ ':path': '/version', ['constructor' as string]: 'a' }).resume();
  expect((await once(stream, 'response'))[0][':status']).toBe(200);
});
