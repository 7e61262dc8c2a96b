/** The worker of `startEtcdInThread`: it runs members and executes calls from the test's thread. */

import { Dispatcher } from './kit/embed/remote/dispatcher.ts';
import { serveCalls } from './kit/embed/remote/thread-server.ts';

const dispatcher = new Dispatcher();
serveCalls(({ target, method, args }) => dispatcher.call(target, method, args));
