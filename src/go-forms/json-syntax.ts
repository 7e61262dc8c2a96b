/**
 * Reproduces the syntax errors of Go's encoding/json. etcd's gateway splits the body into values
 * with that package before protojson runs, so clients see its messages first.
 *
 * It only checks syntax. The gateway runs it only on input that has already failed to parse.
 */

/** The nesting limit of Go's encoding/json. */
const DEPTH_MAX = 10_000;

const EOF = 'unexpected EOF';

/**
 * Returns the first syntax error in the first JSON value of `text`, a latin1 string. Returns `null`
 * if that value is well-formed or absent. Anything after the value is ignored.
 */
export function jsonSyntaxError(text: string): string | null {
  const check = new SyntaxCheck(text);
  return check.empty ? null : check.value();
}

class SyntaxCheck {
  readonly #text: string;
  #pos = 0;

  constructor(text: string) {
    this.#text = text;
  }

  get empty(): boolean {
    return this.#next() === '';
  }

  /** Checks one value without recursion, because the client controls the nesting depth. */
  value(): string | null {
    const closes: string[] = [];
    for (;;) {
      const first = this.#next();
      let fault: string | null = null;
      if (first === '{' || first === '[') {
        if (closes.length >= DEPTH_MAX) return invalid(first, 'exceeded max depth');
        this.#pos++;
        const close = first === '{' ? '}' : ']';
        if (this.#next() !== close) {
          closes.push(close);
          fault = first === '{' ? this.#key() : null;
          if (fault !== null) return fault;
          continue;
        }
        this.#pos++;
      } else {
        fault = this.#scalar(first);
        if (fault !== null) return fault;
      }
      const rest = this.#afterValue(closes);
      if (rest !== 'more') return rest;
    }
  }

  /** Consumes closing brackets and a comma. Returns 'more', an error, or `null` when done. */
  #afterValue(closes: string[]): string | null {
    for (;;) {
      const close = closes.at(-1);
      if (close === undefined) return null;
      const character = this.#next();
      if (character === '') return EOF;
      this.#pos++;
      if (character === ',') return (close === '}' ? this.#key() : null) ?? 'more';
      if (character !== close) {
        const place = close === '}' ? 'after object key:value pair' : 'after array element';
        return invalid(character, place);
      }
      closes.pop();
    }
  }

  #key(): string | null {
    const first = this.#next();
    if (first === '') return EOF;
    if (first !== '"') return invalid(first, 'looking for beginning of object key string');
    const fault = this.#string();
    if (fault !== null) return fault;
    const colon = this.#next();
    if (colon === '') return EOF;
    if (colon !== ':') return invalid(colon, 'after object key');
    this.#pos++;
    return null;
  }

  #scalar(first: string): string | null {
    switch (first) {
      case '':
        return EOF;
      case '"':
        return this.#string();
      case 't':
        return this.#literal('true');
      case 'f':
        return this.#literal('false');
      case 'n':
        return this.#literal('null');
      default:
        if (first === '-' || isDigit(first)) return this.#number();
        return invalid(first, 'looking for beginning of value');
    }
  }

  #string(): string | null {
    this.#pos++;
    for (;;) {
      const code = this.#text.charCodeAt(this.#pos++);
      if (Number.isNaN(code)) return EOF;
      if (code === 0x22) return null;
      if (code < 0x20) return invalid(String.fromCharCode(code), 'in string literal');
      if (code !== 0x5c) continue;
      const escaped = this.#take();
      if (escaped === '') return EOF;
      if (escaped !== 'u') {
        if (!'bfnrt\\/"'.includes(escaped)) return invalid(escaped, 'in string escape code');
        continue;
      }
      for (let i = 0; i < 4; i++) {
        const digit = this.#take();
        if (digit === '') return EOF;
        if (!/[0-9a-fA-F]/.test(digit)) {
          return invalid(digit, 'in \\u hexadecimal character escape');
        }
      }
    }
  }

  #literal(word: string): string | null {
    for (const expected of word) {
      const character = this.#take();
      if (character === '') return EOF;
      if (character !== expected) {
        return invalid(character, `in literal ${word} (expecting '${expected}')`);
      }
    }
    return null;
  }

  #number(): string | null {
    if (this.#peek() === '-') this.#pos++;
    // A leading 0 is the whole integer part.
    if (this.#peek() === '0') this.#pos++;
    else {
      const fault = this.#digits('in numeric literal');
      if (fault !== null) return fault;
    }
    if (this.#peek() === '.') {
      this.#pos++;
      const fault = this.#digits('after decimal point in numeric literal');
      if (fault !== null) return fault;
    }
    if (this.#peek() === 'e' || this.#peek() === 'E') {
      this.#pos++;
      if (this.#peek() === '+' || this.#peek() === '-') this.#pos++;
      return this.#digits('in exponent of numeric literal');
    }
    return null;
  }

  /** Consumes one or more digits. */
  #digits(place: string): string | null {
    const first = this.#take();
    if (first === '') return EOF;
    if (!isDigit(first)) return invalid(first, place);
    while (isDigit(this.#peek())) this.#pos++;
    return null;
  }

  #peek(): string {
    return this.#text.charAt(this.#pos);
  }

  #take(): string {
    return this.#text.charAt(this.#pos++);
  }

  /** Skips white space and peeks at the next character. Returns '' at the end. */
  #next(): string {
    for (;;) {
      const code = this.#text.charCodeAt(this.#pos);
      if (code !== 0x20 && code !== 0x0a && code !== 0x0d && code !== 0x09) return this.#peek();
      this.#pos++;
    }
  }
}

function isDigit(character: string): boolean {
  return character >= '0' && character <= '9';
}

function invalid(character: string, place: string): string {
  return `invalid character ${goCharacter(character)} ${place}`;
}

const ESCAPES: Readonly<Record<string, string>> = {
  "'": "'\\''",
  '"': `'"'`,
  '\\': "'\\\\'",
  '\x07': "'\\a'",
  '\b': "'\\b'",
  '\t': "'\\t'",
  '\n': "'\\n'",
  '\v': "'\\v'",
  '\f': "'\\f'",
  '\r': "'\\r'",
};

/** Quotes a byte as Go's %q quotes the rune with the same value. */
function goCharacter(character: string): string {
  const escaped = ESCAPES[character];
  if (escaped !== undefined) return escaped;
  const code = character.charCodeAt(0);
  const hex = code.toString(16).padStart(2, '0');
  if (code < 0x20 || code === 0x7f) return `'\\x${hex}'`;
  return (code >= 0x80 && code <= 0xa0) || code === 0xad ? `'\\u00${hex}'` : `'${character}'`;
}
