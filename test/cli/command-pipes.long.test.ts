// Every command of etcdctl and etcdutl with slow and closed pipes, and with extreme timeouts.
import { it } from 'vitest';
import { COMMANDS } from './command-examples.ts';
import { checkPipesAndTimeouts } from './command-pipes.ts';

it.each([...COMMANDS.keys()])('%s handles slow or closed pipes and extreme timeouts', (name) =>
  checkPipesAndTimeouts(name),
);
