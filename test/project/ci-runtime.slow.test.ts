// CI must run members as the packages do. Expects a fresh build.
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { missingStartSettings } from '../../src/platform/start-settings.ts';
import { testServer } from '../support/test-server.ts';

it.runIf(process.env['CI_TAG'])(
  'CI runs members on the pinned Node version, with the memory settings of the released executable',
  async () => {
    const server = await testServer();
    await server.start();
    const { version } = JSON.parse(readFileSync('packaging/node.json', 'utf8'));
    expect(server.log).toContain(`"go-version":"v${version}"`);
    const variables = readFileSync(`/proc/${server.pid}/environ`, 'utf8').split('\0');
    for (const [name, value] of Object.entries(missingStartSettings({}, 1))) {
      expect(variables).toContain(`${name}=${value}`);
    }
  },
);
