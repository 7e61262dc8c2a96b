import { testRandomFaults } from './random.ts';

testRandomFaults(61, 240);
