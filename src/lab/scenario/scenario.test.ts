import { readdirSync, readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { expect, it } from 'vitest';
import { type Options, parseScenario } from './scenario.ts';

const GOOD = `description: An example
lab:
  nodes: 2
  config: prod/patroni.yml
steps:
  - patroni-hang leader for 40s
  - until new-leader within 30s
  - wait: 1m
expect:
  - no-lost-writes
  - unavailable-at-most   15s
`;

const parse = (text: string, flags?: Options) => parseScenario({ name: 'dir/s.yml', text }, flags);

it('the scenario parser reads options, steps and expectations with their line numbers', () => {
  expect(parse(GOOD)).toMatchObject({
    description: 'An example',
    options: { nodes: 2, config: resolve('dir/prod/patroni.yml') },
    steps: [
      { line: 6, action: { action: 'patroni-hang', args: ['leader'], forMs: 40_000 } },
      { line: 7, withinMs: 30_000 },
      { line: 8, text: 'wait 1m', waitMs: 60_000 },
    ],
    expectations: [{ line: 10 }, { line: 11, text: 'unavailable-at-most 15s', limitMs: 15_000 }],
  });
});

it.each([
  ['patroni-hang leader', 'freez leader', /line 6: unknown step "freez"; .*patroni-hang/],
  ['leader for', 'pg3 for', /line 6: .*pg1, pg2/],
  ['for 40s', 'for 40', /line 6: /],
  ['new-leader', 'new-lead', /line 7: unknown condition "new-lead"/],
  ['new-leader', 'constructor', /line 7: unknown condition/],
  ['within 30s', '30s', /line 7: usage: until/],
  ['wait: 1m', 'wait 60', /line 8: expected a time/],
  ['wait: 1m', 'wait -1s', /line 8: expected a time/],
  ['wait: 1m', 'wait 2h', /line 8: expected a time of up to 1h/],
  ['wait: 1m', 'wait', /line 8: usage: wait <time>/],
  ['wait: 1m', '{wait: 1m, cut: pg1}', /line 8: expected one line of text/],
  ['wait: 1m', 'cut leader', /line 8: the scenario would end before this has an effect/],
  ['wait: 1m', 'wipe-dcs', /line 8: the scenario would end/],
  ['wait: 1m', 'set synchronus_mode=true', /line 8: cannot set synchronus_mode: misspelt/],
  ['wait: 1m', 'set synchronous_mode=treu', /line 8: cannot set synchronous_mode: misspelt/],
  ['wait: 1m', 'set postgresql.parameters.archive_command=x', /line 8: .*--allow-commands/],
  ['wait: 1m', 'set postgresql.callbacks.on_stop=x', /line 8: .*--allow-commands/],
  ['wait: 1m', 'set postgresql={"pre_promote":"x"}', /line 8: .*--allow-commands/],
  ['wait: 1m', 'set standby_cluster.host=x', /line 8: .*other clusters/],
  ['prod/patroni.yml', '{synchronous_mode: true}', /line 4: synchronous_mode: .*misplaced/],
  ['prod/patroni.yml', '{bootstrap: {dcs: {tll: 30}}}', /line 4: bootstrap.dcs.tll: misspelt/],
  ['nodes: 2', 'node-config: {pg2: {tag: {nosync: true}}}', /line 3: tag: misspelt/],
  ['no-lost-writes', 'no-lost-write', /line 10: unknown expectation "no-lost-write"/],
  ['no-lost-writes', 'no-lost-writes: false', /line 10: usage: no-lost-writes/],
  ['   15s', '', /line 11: usage: unavailable-at-most <time>/],
  ['expect:', 'expects:', /line 9: unknown key "expects"/],
  ['expect:', 'expect: [one-primary]\nexpect:', /line 10: .*unique/],
  [/expect:.*/s, 'expect: []', /line 9: a scenario needs "expect:"/],
  [/expect:.*/s, '', /line 1: a scenario needs "expect:"/],
  [/.*/s, '', /line 1: a scenario needs "steps:"/],
  [/.*/s, '- cut', /line 1: expected "key: value"/],
  ['nodes: 2', 'nodes: 1', /line 3: .*from 2 to 9/],
  ['nodes: 2', 'sync: "false"', /line 3: expected true or false/],
  ['nodes: 2', 'node-config: {pg4: {}}', /line 3: pg4 is not one of/],
  ['nodes: 2', 'allow-commands: true', /line 3: unknown key/],
  ['nodes: 2', 'patroni: ./program', /line 3: unknown key/],
  ['  - until', '\t- until', /line 7: Tabs/],
])(
  'the scenario parser reports an error if "%s" in a valid file is replaced with %j',
  (from, to, error) => {
    expect(() => parse(GOOD.replace(from, to))).toThrow(error);
  },
);

it.each([
  ['ttl=40', {}],
  ['slots.cdc.type=physical', {}],
  ['postgresql.parameters.auto_explain.log_analyze=on', {}],
  ['postgresql.callbacks.on_stop=x', { allowCommands: true }],
])('the scenario parser accepts the step "set %s" with the flags %j', (setting, flags) => {
  const { steps } = parse(GOOD.replace('wait: 1m', `set ${setting}`), flags);
  expect(steps.at(-1)).toMatchObject({ action: { args: [setting] } });
});

it('the scenario parser keeps the options of the lab, also one that is off, and settle', () => {
  const plain = { nodes: 4, members: 5, tls: true, failsafe: false, sync: true, haproxy: true };
  const tags = { tags: { nosync: true } };
  const lab = { ...plain, 'node-config': { pg1: tags, pg3: tags } };
  const file = { lab, steps: ['wait 1s'], settle: '0s', expect: ['one-primary'] };
  const { options, settleMs } = parse(JSON.stringify(file));
  expect(options).toEqual({ ...plain, nodeOverrides: { pg1: tags, pg3: tags } });
  expect(settleMs).toBe(0);
  expect(parse(GOOD.replace('nodes: 2', 'sites: 2')).options.sites).toBe('2');
});

it('flags override scenario options, and --config replaces the whole configuration', () => {
  const text = GOOD.replace('prod/patroni.yml', '{bootstrap: {dcs: {synchronous_mode: on}}}');
  const overrides = { bootstrap: { dcs: { synchronous_mode: true } } };
  expect(parse(text, { nodes: 4 }).options).toEqual({ nodes: 4, overrides });
  expect(parse(text, { config: 'mine.yml' }).options).toEqual({ nodes: 2, config: 'mine.yml' });
  expect(() => parse(text, { config: '' })).toThrow('--config is empty');
});

it.each(readdirSync('docs/patroni/scenarios'))(
  "the example scenario %s says whether it passes or fails, and is listed in the lab's documentation",
  (name) => {
    const text = readFileSync(`docs/patroni/scenarios/${name}`, 'utf8');
    expect(parse(text).description).toMatch(text.includes('# fails') ? /^Fails / : /^Passes /);
    expect(readFileSync('docs/patroni/scenarios.md', 'utf8')).toContain(
      `\`${name.replace('.yml', '')}\``,
    );
  },
);
