// Three members with mutual TLS and gRPC clients. Certificates and CAs are rotated while they run
// and one member restarts, without a failed request.

import { writeFileSync } from 'node:fs';
import { Client, credentials } from '@grpc/grpc-js';
import { afterEach, expect, it } from 'vitest';
import { Authority, type Certificate } from '../support/certificates.ts';
import { startCluster } from '../support/kit.ts';

let clients: Client[] = [];

afterEach(() => {
  for (const client of clients) client.close();
  clients = [];
});

const [PUT, KEY_VALUE] = ['/etcdserverpb.KV/Put', Buffer.from('0a016b120176', 'hex')];

/** A put through a connection of its own; rejects with what gRPC says. */
function put(url: string, authority: Authority, { cert, key }: Certificate): Promise<void> {
  const [ca, keyPem, certPem] = [authority.cert, key, cert].map((text) => Buffer.from(text));
  const secure = credentials.createSsl(ca ?? null, keyPem, certPem);
  const options = {
    'grpc.use_local_subchannel_pool': 1,
    // Node refuses to send an address as a server's name, which grpc-js would do.
    'grpc.ssl_target_name_override': 'localhost',
  };
  const client = new Client(url.replace('https://', ''), secure, options);
  clients.push(client);
  const same = (bytes: Buffer): Buffer => bytes;
  const deadline = { deadline: Date.now() + 10_000 };
  return new Promise((resolve, reject) => {
    client.makeUnaryRequest(PUT, same, same, KEY_VALUE, deadline, (error) =>
      error === null ? resolve() : reject(error),
    );
  });
}

it('a cluster keeps serving while certificates and CAs are rotated', async () => {
  const [former, next] = [new Authority('former'), new Authority('next')];
  const { certFile, keyFile } = former.issue();
  const files = { certFile, keyFile, trustedCaFile: former.file('trusted', former.cert) };
  // As in Pigsty: one certificate for everything, and a CA that makes it mandatory.
  await using cluster = await startCluster(3, {
    ...files,
    peerCertFile: certFile,
    peerKeyFile: keyFile,
    peerTrustedCaFile: files.trustedCaFile,
    time: 'manual',
    heartbeatInterval: 100,
    electionTimeout: 1000,
  });
  expect(cluster.member('m1').peerUrls[0]).toMatch(/^https:/);
  const urls = cluster.clientUrls;
  const user = former.issue();
  for (const url of urls) await put(url, former, user);

  // Rotate the CA: trust both, replace every certificate, and then remove the old CA.
  writeFileSync(files.trustedCaFile, former.cert + next.cert);
  for (const url of urls) await put(url, former, next.issue());
  const renewed = next.issue();
  writeFileSync(certFile, renewed.cert);
  writeFileSync(keyFile, renewed.key);
  for (const url of urls) await put(url, next, user);
  writeFileSync(files.trustedCaFile, next.cert);
  for (const url of urls) await put(url, next, next.issue());
  await expect(put(urls[0] ?? '', next, user)).rejects.toThrow(/UNAVAILABLE|DEADLINE_EXCEEDED/);

  // A member that comes back dials and is dialled with nothing but what is there now.
  await cluster.restart('m1');
  await cluster.leader();
  await put(urls[0] ?? '', next, next.issue());
});
