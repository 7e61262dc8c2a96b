import { rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { Authority } from '../../../test/support/certificates.ts';
import { startEtcd } from '../../../test/support/kit.ts';
import { connect } from '../../index.ts';

it.runIf(process.platform !== 'win32')(
  'the client verifies a unixs socket by its file name without the port',
  async () => {
    const ca = new Authority();
    const directory = dirname(ca.certFile);
    onTestFinished(() => rmSync(directory, { recursive: true }));
    const { certFile, keyFile } = ca.issue({ names: ['s'] });
    const url = `unixs://${join(directory, 's:1')}`;
    await using _ = await startEtcd({ listenClientUrls: [url], certFile, keyFile });
    await using client = connect(url, { tls: { ca: ca.cert } });
    expect((await client.put('k', 'v')).revision).toBe(2);
  },
);
