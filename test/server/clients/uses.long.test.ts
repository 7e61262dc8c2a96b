// The cases of uses.ts.
import { testUses } from './use-site.ts';
import { USES } from './uses.ts';

testUses(USES);
