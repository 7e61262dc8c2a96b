import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { FaultProxy } from '../../platform/fault-proxy.ts';
import type { Lab } from '../cluster/lab.ts';
import type { DcsLink } from '../cluster/links.ts';
import { readDirectory } from '../config/directory.ts';
import { writeFiles } from '../config/files.ts';
import { Timeline } from '../observe/timeline.ts';
import { onLinks } from './dcs-faults.ts';
import { Faults } from './faults.ts';

it('the lab reports an error and reverts an etcd fault if the fault has no effect', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'etcd-lab-faults-'));
  const plan = { folder, nodes: 1, members: 1, isTls: false, firstPort: 12_300 };
  writeFiles({ ...plan, dcs: 'etcd3', binDir: '', password: '0' }, folder);
  const member = createServer((_, response) => response.end('{"etcdcluster": "3.7.0"}'));
  await once(member.listen(0, '127.0.0.1'), 'listening');
  const proxy = new FaultProxy();
  onTestFinished(async () => {
    await proxy.close();
    member.close();
    rmSync(folder, { recursive: true });
  });
  const target = `127.0.0.1:${(member.address() as AddressInfo).port}`;
  const url = await proxy.forward(`http://${target}`);
  const link: DcsLink = { target, host: new URL(url).host, proxy, traffic: proxy.delay(0) };
  const lab = {
    ...readDirectory(folder),
    links: { dcsLinksOf: () => [link] },
    timeline: new Timeline(new Map()),
    end: new AbortController(),
  } as unknown as Lab;
  const faults = new Faults(lab);
  const inject = (fault: Parameters<typeof onLinks>[2]) =>
    faults.inject('cut', () => ({ text: 'cut', ...onLinks(lab, ['pg1'], fault, 20_000) }));

  await expect(inject(() => proxy.cut())).rejects.toThrow("pg1 does not use the lab's proxies");
  await (await fetch(url)).text();

  const harmless = proxy.delay(0);
  await expect(inject(() => harmless)).rejects.toThrow('etcd still responds');
  expect(harmless.isActive).toBe(false);
  expect(faults.active).toEqual([]);

  await inject(() => proxy.cut());
  expect(faults.active).toMatchObject([{ targets: ['pg1'], toMs: null }]);
});
