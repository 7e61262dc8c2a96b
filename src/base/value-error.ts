import { withoutUrlPasswords } from './url-passwords.ts';

/** An invalid option, argument or setting. */
export class ValueError extends Error {
  override readonly name = 'ValueError';

  constructor(message = '', options?: ErrorOptions) {
    super(withoutUrlPasswords(message), options);
  }
}
