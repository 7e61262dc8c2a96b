import { testRandomFaults } from './random.ts';

testRandomFaults(Number(process.env['RAFT_FIRST'] ?? 1), Number(process.env['RAFT_SEEDS'] ?? 60));
