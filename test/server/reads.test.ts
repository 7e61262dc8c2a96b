import { describeReads } from './reads.ts';

describeReads(['gRPC']);
