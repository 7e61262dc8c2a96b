// A TCP relay on loopback that a test can delay, freeze, cut or point at another server.
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

export interface Relay extends Disposable {
  readonly url: string;
  /**
   * Keeps connections open but drops all data, like a frozen process. With `text`, only on the
   * connections whose first request contains it. With `afterBytes`, only once that many have been
   * read from the connection's client.
   */
  freeze(text?: string, afterBytes?: number): void;
  /** Drops all connections. New ones go to `url`, or are dropped too if it is null. */
  redirect(url: string | null): void;
}

/** The relay has the scheme of `url`. It holds each new connection for `delayMs`. */
export async function startRelay(url: string, delayMs = 0): Promise<Relay> {
  let target: string | null = url;
  let frozen: string | null = null;
  let frozenAfterBytes = 0;
  const sockets = new Set<Socket>();
  const forward = (from: Socket, to: Socket, isFrozen: () => boolean): void => {
    sockets.add(from);
    from
      .setNoDelay()
      .on('data', (data) => isFrozen() || to.write(data))
      .on('error', () => undefined);
    from.on('close', () => {
      sockets.delete(from);
      if (!isFrozen()) to.destroySoon();
    });
  };
  const server = createServer(async (near) => {
    if (delayMs > 0) {
      near.on('error', () => undefined);
      await sleep(delayMs);
    }
    if (target === null || near.destroyed) return void near.destroy();
    const far = connect(Number(new URL(target).port), '127.0.0.1');
    let head = '';
    near.once('data', (data) => {
      head = data.toString('latin1');
    });
    const isFrozen = () =>
      frozen !== null && head.includes(frozen) && near.bytesRead >= frozenAfterBytes;
    forward(near, far, isFrozen);
    forward(far, near, isFrozen);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const redirect = (next: string | null): void => {
    target = next;
    frozen = null;
    for (const socket of sockets) socket.destroy();
  };
  return {
    url: `${new URL(url).protocol}//127.0.0.1:${(server.address() as AddressInfo).port}`,
    freeze(text = '', afterBytes = 0) {
      frozenAfterBytes = afterBytes;
      frozen = text;
    },
    redirect,
    [Symbol.dispose]() {
      redirect(null);
      server.close();
    },
  };
}
