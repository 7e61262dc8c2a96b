// Scans a member process's log for exceptions that an error boundary caught. Code that starts
// members feeds it their logs, so that such an exception fails the test.

const TOLD = /"msg":"unexpected error"|\tunexpected error\t/;
const TOLD_LENGTH_MAX = 2000;

export class UnexpectedLines {
  #rest = '';
  readonly #found: string[] = [];

  /** Output of the process as it comes. */
  read(text: string): void {
    const lines = (this.#rest + text).split('\n');
    this.#rest = lines.pop() ?? '';
    for (const line of lines) if (TOLD.test(line)) this.#found.push(line.slice(0, TOLD_LENGTH_MAX));
  }

  /** Throws when there was one. */
  check(): void {
    const [first] = this.#found;
    if (first !== undefined) throw new Error(`${this.#found.length} unexpected errors:\n${first}`);
  }
}
