/**
 * Copies values together with their exact bytes. A textarea changes the line breaks of plain text,
 * and so does the clipboard of Windows.
 */

import { type Bytes, textOf } from './bytes.ts';

const EXACT_TYPE = 'application/x-etcd-value';

/** Adds the exact bytes to what is copied or dragged. */
export function attachBytes(data: DataTransfer | null, value: Bytes): void {
  data?.setData(EXACT_TYPE, btoa(value));
}

/** Handles a copy or cut event. Other programs get the value as text, or else in base64. */
export function putOnClipboard(event: ClipboardEvent, value: Bytes): void {
  event.preventDefault();
  event.clipboardData?.setData('text/plain', textOf(value) ?? btoa(value));
  attachBytes(event.clipboardData, value);
}

/** Returns the bytes of a value that this UI has copied, or null for other text. */
export function exactBytesIn(data: DataTransfer): Bytes | null {
  return atob(data.getData(EXACT_TYPE)) || null;
}

/** Returns whether the value was copied. `navigator.clipboard` is missing without TLS. */
export function copy(value: Bytes): boolean {
  const put = (event: ClipboardEvent): void => putOnClipboard(event, value);
  document.addEventListener('copy', put);
  const isCopied = document.execCommand('copy');
  document.removeEventListener('copy', put);
  return isCopied;
}
