/** The row for the JSON gateway under the load of `wrk`, which is cheap enough not to limit it. */

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { SEED } from './cluster.ts';
import { run } from './processes.ts';
import { check, type Figures, type Row, scaled } from './row.ts';

const CONNECTIONS = 64;
const SECONDS = 5;
const BODIES = {
  put: { key: btoa('gateway'), value: btoa('v'.repeat(256)) },
  range: { key: btoa(SEED.key) },
};

export const GATEWAY: Row = {
  name: 'gateway',
  group: 'other',
  title: (scale) =>
    `${scaled(SECONDS, scale)} s of JSON requests from \`wrk\`, 64 connections, warm`,
  lines: [
    { figure: 'put', what: 'puts per second', isRate: true, goal: 2 },
    { figure: 'range', what: 'ranges per second', isRate: true, goal: 2 },
  ],
  async measure({ cluster, scale }) {
    const member = await cluster.start(1);
    const seconds = scaled(SECONDS, scale);
    const figures: Figures = {};
    for (const [name, body] of Object.entries(BODIES)) {
      const script = join(cluster.directory, `${name}.lua`);
      writeFileSync(script, `wrk.method = 'POST'\nwrk.body = '${JSON.stringify(body)}'\n`);
      const load = async (): Promise<number> => {
        const options = ['-t1', `-c${CONNECTIONS}`, `-d${seconds}`, '--timeout=60', `-s${script}`];
        const { revision } = await member.state();
        const { output } = await run(['wrk', ...options, `${member.url}/v3/kv/${name}`]);
        check("wrk's errors", /Non-2xx.*|Socket errors.*/.exec(output)?.[0], undefined);
        const written = (await member.state()).revision - revision;
        const requests = Number(/(\d+) requests in/.exec(output)?.[1]);
        check('every put was applied', name !== 'put' || written >= requests, true);
        return Number(/Requests\/sec:\s+([\d.]+)/.exec(output)?.[1]);
      };
      await load();
      await cluster.timed(name, async () => {
        figures[name] = await load();
      });
    }
    return figures;
  },
};
