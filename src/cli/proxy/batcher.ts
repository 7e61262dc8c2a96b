/**
 * Shares one upstream call among identical requests. A request never joins a call that was already
 * sent, so its result is as fresh as a call of its own would be.
 */

interface Batch<T> {
  readonly sent: Promise<T>;
  next: Promise<T> | null;
}

export class Batcher<T> {
  readonly #batches = new Map<string, Batch<T>>();

  run(key: string, send: () => Promise<T>): Promise<T> {
    const batch = this.#batches.get(key);
    const start = (): Promise<T> => {
      const sent = send().finally(() => {
        if (this.#batches.get(key)?.next === null) this.#batches.delete(key);
      });
      this.#batches.set(key, { sent, next: null });
      return sent;
    };
    if (batch === undefined) return start();
    batch.next ??= batch.sent.then(start, start);
    return batch.next;
  }
}
