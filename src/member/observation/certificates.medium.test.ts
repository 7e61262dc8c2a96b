import { copyFileSync, rmSync } from 'node:fs';
import { expect, it, onTestFinished, vi } from 'vitest';
import { Authority } from '../../../test/support/certificates.ts';
import { startEtcd } from '../../../test/support/kit.ts';
import { silentLog } from '../../log/log.ts';
import * as certificate from '../../tls/certificate.ts';
import { observeCertificates } from './certificates.ts';

const DAY_MS = 86_400_000;
const authority = new Authority('authority', { validDays: [-1, 900] });
const lasting = (days: number) => authority.issue({ commonName: 'member', validDays: [-9, days] });

it('the metrics follow each certificate and CA through a renewal and a missing file', async () => {
  const { certFile, keyFile } = lasting(5);
  await using etcd = await startEtcd({
    listenClientUrls: ['http://127.0.0.1:0'],
    listenPeerUrls: ['https://127.0.0.1:0'],
    ...{ peerCertFile: certFile, peerKeyFile: keyFile, peerTrustedCaFile: authority.certFile },
  });
  const daysLeft = async () => {
    const text = await (await fetch(`${etcd.clientUrls[0]}/metrics`)).text();
    const series = text.matchAll(/^etcd_ext_certificate_expiry.*common_name="(\w+)".* (\S+)$/gm);
    const days = (seconds = '') => Math.round((1000 * Number(seconds) - Date.now()) / DAY_MS);
    return [...series].map(([, name, seconds]) => `${name} ${days(seconds)}`);
  };
  expect(await daysLeft()).toEqual(['authority 900', 'member 5']);
  copyFileSync(authority.issue({ commonName: 'renewed', validDays: [-1, 90] }).certFile, certFile);
  expect(await daysLeft()).toEqual(['authority 900', 'renewed 90']);
  rmSync(certFile);
  expect(await daysLeft()).toEqual(['authority 900', 'renewed 90']);
});

it('the log warns once a day in the last 30 days, and after them', () => {
  const warn = vi.fn();
  const log = Object.assign(Object.create(silentLog()), { warn });
  const { check } = observeCertificates(log, [lasting(40).certFile, authority.certFile]);
  const now = vi.spyOn(certificate, 'realTimeMs');
  onTestFinished(() => now.mockRestore());
  const warningsAfter = (days: number) => {
    now.mockReturnValue(Date.now() + days * DAY_MS);
    check();
    return warn.mock.calls.splice(0).map(([text, fields]) => `${fields['common-name']}: ${text}`);
  };
  expect([9, 11, 11.9, 12.1, 41].map(warningsAfter)).toEqual([
    [],
    ['member: certificate expires soon'],
    [],
    ['member: certificate expires soon'],
    ['member: certificate has expired'],
  ]);
});

it('a member warns at its start', async () => {
  const { certFile: peerCertFile, keyFile: peerKeyFile } = lasting(5);
  const listenPeerUrls = ['https://127.0.0.1:0'];
  const logger = { debug: vi.fn(), info: vi.fn(), warn: vi.fn(), error: vi.fn(), fatal: vi.fn() };
  await using _etcd = await startEtcd({ listenPeerUrls, peerCertFile, peerKeyFile, logger });
  expect(logger.warn).toHaveBeenCalledWith(expect.anything(), 'certificate expires soon');
});
