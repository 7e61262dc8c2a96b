/** Handles of injected faults. Each fault is independent of the others and counts its hits. */

/** An injected fault. `using fault = …` clears it at the end of the block. */
export interface Fault extends Disposable {
  /** How many calls, messages, writes or connections it affected. Zero means it tested nothing. */
  readonly hits: number;
  /** False once the fault has been cleared or used up. */
  readonly isActive: boolean;
  /** Removes this fault and leaves all others in place. */
  clear(): void;
  /** Lets the test pass even if this fault has no hit, and returns the fault. */
  optional(): this;
}

export class InjectedFault<Rule> implements Fault {
  readonly rule: Rule;
  hits = 0;
  isActive = true;
  isOptional = false;
  readonly #listeners: (() => void)[] = [];

  constructor(rule: Rule) {
    this.rule = rule;
  }

  /** Calls `listener` when the fault is cleared. The listener that was added last runs first. */
  onClear(listener: () => void): void {
    this.#listeners.unshift(listener);
  }

  optional(): this {
    this.isOptional = true;
    return this;
  }

  clear(): void {
    if (!this.isActive) return;
    this.isActive = false;
    for (const listener of this.#listeners) listener();
  }

  [Symbol.dispose](): void {
    this.clear();
  }
}

/** The active faults of one kind, oldest first. */
export class FaultSet<Rule> {
  #active: readonly InjectedFault<Rule>[] = [];
  readonly #onChange: () => void;

  constructor(onChange: () => void = () => undefined) {
    this.#onChange = onChange;
  }

  get active(): readonly InjectedFault<Rule>[] {
    return this.#active;
  }

  add(rule: Rule): InjectedFault<Rule> {
    const fault = new InjectedFault(rule);
    fault.onClear(() => {
      this.#active = this.#active.filter(({ isActive }) => isActive);
      this.#onChange();
    });
    this.#active = [...this.#active, fault];
    this.#onChange();
    return fault;
  }

  has(matches: (rule: Rule) => boolean): boolean {
    return this.#active.some(({ rule }) => matches(rule));
  }

  /** Counts a hit on every matching fault, and returns their rules. */
  hit(matches: (rule: Rule) => boolean): Rule[] {
    const found = this.#active.filter(({ rule }) => matches(rule));
    for (const fault of found) fault.hits++;
    return found.map(({ rule }) => rule);
  }

  clear(): void {
    for (const fault of this.#active) fault.clear();
  }
}
