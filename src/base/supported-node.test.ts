import { expect, it } from 'vitest';
import manifest from '../../package.json' with { type: 'json' };
import { checkNode } from './supported-node.ts';

it.each([manifest.engines.node.replace('>=', ''), '26.100.0', '27.0.0-alpha.1', '100.0.0'])(
  'Node %s is supported',
  (version) => expect(() => checkNode(version)).not.toThrow(),
);

it.each(['26.14.1', '26.9.0', '24.24.0', '8.17.0'])(
  'Node %s is refused, and the error names the version of package.json',
  (version) => {
    const [oldest] = manifest.engines.node.match(/\d+\.\d+/) ?? [];
    const message = `needs Node.js ${oldest} or later, but ${process.execPath} is ${version}`;
    expect(() => checkNode(version)).toThrow(message);
  },
);

it('Bun needs to report only the major version', () => {
  expect(() => checkNode('26.12.1', true)).not.toThrow();
  expect(() => checkNode('24.3.0', true)).toThrow('needs Node.js');
});
