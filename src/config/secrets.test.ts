import { describe, expect, it } from 'vitest';
import { parseCommandLine } from './command-line.ts';
import { redactedArguments } from './note.ts';

describe('secrets in settings', () => {
  it.each([
    [['--discovery-password=hunter2', '--name=a']],
    [['-discovery-password', 'hunter2', '--name', 'a']],
    [['--discovery-user=u:hunter2']],
    [['--discovery-user', 'u:hunter2', '--no-such-flag']],
    [['--discovery-password', 'hunter2', 'stray']],
    [['--ext-join', 'http://u:hunter2@a:1']],
    [['--discovery-endpoints=u:hunter2@a', 'stray']],
  ])('are redacted from the logged arguments %j', (argv) => {
    const parsed = parseCommandLine(argv, {}, () => '');
    const notes = parsed.kind === 'print' ? parsed.stderr : JSON.stringify(parsed.notes);
    expect(notes).not.toBe('');
    expect(notes).not.toContain('hunter2');
  });

  it('are redacted from logged environment variables', () => {
    const env = {
      ETCD_DISCOVERY_PASSWORD: 'hunter2',
      ETCD_DISCOVERY_USER: 'u:hunter2',
      ETCD_ROOT_PASSWORD: 'hunter2',
      ETCD_LOGIN: 'u:hunter2',
      ETCD_NAME: 'a',
    };
    const parsed = parseCommandLine([], env, () => '');
    const notes = JSON.stringify(parsed.kind === 'run' ? parsed.notes : null);
    expect(notes).toContain('"variable-name":"ETCD_DISCOVERY_PASSWORD","variable-value":"***"');
    expect(notes).toContain('"environment-variable":"ETCD_ROOT_PASSWORD"');
    expect(notes).toContain('"variable-name":"ETCD_NAME","variable-value":"a"');
    expect(notes).not.toContain('hunter2');
  });

  it.each(['!hunter2', '!a!hunter2', '|hunter2', '>hunter2', '*hunter2'])(
    'are not quoted by the syntax error for %s',
    (password) => {
      const file = `discovery-config:\n  client:\n    auth:\n      password: ${password}\n`;
      const parsed = JSON.stringify(parseCommandLine(['--config-file=a.yml'], {}, () => file));
      expect(parsed).toContain('line 4');
      expect(parsed).not.toContain('hunter2');
    },
  );

  it('are redacted without changing the other logged arguments', () => {
    const argv = ['node', 'etcd.js', '--discovery-password', 'x', '--name=a=b', '-', '--pre-vote'];
    const shown = [
      'node',
      'etcd.js',
      '--discovery-password',
      '***',
      '--name=a=b',
      '-',
      '--pre-vote',
    ];
    expect(redactedArguments(argv)).toEqual(shown);
  });
});
