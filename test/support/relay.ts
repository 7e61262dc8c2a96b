// A TCP relay on loopback that a test can freeze, cut or point at another server.
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';

export interface Relay extends Disposable {
  readonly url: string;
  /** Keeps connections open but drops all data, like a frozen process. */
  freeze(): void;
  /** Drops all connections. New ones go to `url`, or are dropped too if it is null. */
  redirect(url: string | null): void;
}

export async function startRelay(url: string): Promise<Relay> {
  let target: string | null = url;
  let isFrozen = false;
  const sockets = new Set<Socket>();
  const forward = (from: Socket, to: Socket): void => {
    sockets.add(from);
    from
      .setNoDelay()
      .on('data', (data) => isFrozen || to.write(data))
      .on('error', () => undefined);
    from.on('close', () => {
      sockets.delete(from);
      to.destroy();
    });
  };
  const server = createServer((near) => {
    if (target === null) return void near.destroy();
    const far = connect(Number(new URL(target).port), '127.0.0.1');
    forward(near, far);
    forward(far, near);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const redirect = (next: string | null): void => {
    target = next;
    isFrozen = false;
    for (const socket of sockets) socket.destroy();
  };
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    freeze() {
      isFrozen = true;
    },
    redirect,
    [Symbol.dispose]() {
      redirect(null);
      server.close();
    },
  };
}
