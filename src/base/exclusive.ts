/** An asynchronous mutex: runs one section at a time, in FIFO order. */
export class Exclusive {
  #last: Promise<unknown> = Promise.resolve();

  run<T>(section: () => Promise<T>): Promise<T> {
    const result = this.#last.then(section);
    // A failure goes to this section's caller and does not prevent the next section from running.
    this.#last = result.then(ignore, ignore);
    return result;
  }
}

function ignore(): void {}
