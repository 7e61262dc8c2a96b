import { expect, it } from 'vitest';
import { COMMANDS_WARNING, describeCommands } from './commands.ts';

it('the warning about shell commands in a configuration lists each command once, without passwords', () => {
  const postgresql = {
    callbacks: { on_start: 'curl https://me:hunter2@example.com' },
    create_replica_methods: ['wal_e', 'copy', 'basebackup'],
    copy: { command: 'PGPASSWORD=hunter2 copy' },
    parameters: { archive_command: 'cp %p /archive/%f', restore_command: '', work_mem: '1MB' },
  };
  const nodeOverrides = { pg1: { postgresql }, pg2: { postgresql } };
  expect(describeCommands({ nodeOverrides }).trimEnd().split('\n')).toEqual([
    COMMANDS_WARNING,
    '- postgresql.callbacks.on_start: curl https://me:***@example.com',
    '- postgresql.create_replica_methods: wal_e',
    '- postgresql.copy.command: PGPASSWORD=*** copy',
    '- postgresql.parameters.archive_command: cp %p /archive/%f',
  ]);
});

it('describeCommands returns no warning for a configuration without shell commands', () => {
  expect(describeCommands({ settings: { postgresql: { use_slots: true } } })).toBe('');
});
