// The entry point of `npm run sim`. `--broken NAME` plants a bug from `mutations.mjs`, and
// `main.ts` handles the other flags.

import { load } from './bundle.mjs';
import { mutations } from './mutations.mjs';

process.setSourceMapsEnabled(true);
const args = process.argv.slice(2);
const at = args.indexOf('--broken');
const [, rule] = at < 0 ? [] : args.splice(at, 2);
if (rule !== undefined && mutations[rule] === undefined) {
  throw new Error(`the planted bugs are: ${Object.keys(mutations).join('; ')}`);
}
const { main } = await load('main.ts', rule === undefined ? [] : mutations[rule]);
process.exitCode = await main(args);
