import { expect, it } from 'vitest';
import { Authority } from '../../test/support/certificates.ts';
import { startEtcd } from '../../test/support/kit.ts';
import { configFromOptions } from '../config/options.ts';
import { silentLog } from '../log/log.ts';
import { systemClock } from '../platform/clock.ts';
import { ClientTls } from '../tls/client-tls.ts';
import { peerTls } from '../tls/tls-info.ts';
import { PeerClient } from './client.ts';
import { Dialer } from './dialer.ts';

it("a request with a rejected client certificate fails with advice to check the peer's log", async () => {
  const ca = new Authority();
  const { certFile, keyFile } = ca.issue({ commonName: 'member' });
  const files = { peerCertFile: certFile, peerKeyFile: keyFile, peerTrustedCaFile: ca.certFile };
  const listenPeerUrls = ['https://127.0.0.1:0'];
  await using etcd = await startEtcd({ ...files, listenPeerUrls, peerCertAllowedCn: ['other'] });
  const log = silentLog();
  const info = peerTls(configFromOptions(files).config, log, { inMemory: true, nowMs: Date.now() });
  const dialer = new Dialer({ tls: new ClientTls(info, { log, now: Date.now }) });
  const client = new PeerClient({ clock: systemClock, dialer });
  await expect(client.version(etcd.peerUrls[0] ?? '', 20_000)).rejects.toThrow(
    "check the peer's log for a rejected certificate",
  );
  client.close();
});
