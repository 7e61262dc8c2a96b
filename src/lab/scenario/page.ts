/** Renders a scenario's result as one self-contained HTML page without scripts. */

import { seconds } from '../observe/record.ts';
import { briefOf, CLIENT_NAMES, clientsOf } from '../observe/verdict.ts';
import { chartOf, eventsOf } from './chart.ts';
import { html, type Markup } from './markup.ts';
import { type Labelled, labelOf, type Result, summaryOf, versionsOf } from './result.ts';
import { STYLE } from './style.ts';

const POLICY = "default-src 'none'; style-src 'unsafe-inline'";

export function pageOf(result: Result): string {
  const { description, record } = result;
  const log = logOf(result, '');
  const body = html`${checksOf(result, '')}
${record === null ? '' : chartOf(result, record, '')}
${description === '' ? '' : html`<h2>Scenario</h2><p id="description">${description}`}
${log && html`<h2>Messages</h2>${log}`}
${configurationOf(result)}`;
  return documentOf(result, summaryOf(result), body);
}

const classOf = (result: Labelled): string =>
  labelOf(result) === 'CONDITIONAL' ? 'is-conditional' : `is-${result.status}`;

export const badgeOf = (result: Labelled): Markup =>
  html`<b class="badge ${classOf(result)}">${labelOf(result)}</b>`;

/** Renders a table of the expectations' results, and a summary for each kind of client. */
export function checksOf({ checks, verdict }: Result, prefix: string): Markup {
  const list = (items: readonly string[]) =>
    items.length === 0 ? '' : html`<ul class="note">${items.map((one) => html`<li>${one}`)}</ul>`;
  const rows = checks.map((check) => {
    const { text, observed, conditions = [], notes = [] } = check;
    const remarks = list([...conditions, ...notes]);
    return html`<tr><td>${badgeOf(check)}
<td><code>${text}</code><td>${observed}${remarks}</tr>\n`;
  });
  const clients = (verdict === null ? [] : clientsOf(verdict)).map(
    ([kind, own]) => `A client ${CLIENT_NAMES[kind]}: ${briefOf(own)}`,
  );
  return html`<table id="${prefix}checks">${rows}</table>${list(clients)}`;
}

type Head = Pick<Result, 'name' | 'status' | 'lab' | 'startedAt' | 'durationMs'> & Labelled;

export function documentOf(result: Head, summary: string, body: Markup): string {
  const title = `${labelOf(result)} ${result.name}`;
  return html`<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="${POLICY}">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>${title}</title>
<style>${{ markup: STYLE }}</style>
<header class="${classOf(result)}"><h1>${title}</h1><p>${summary}</header>
<p class="note">${aboutOf(result)}
${body}
</html>
`.markup;
}

function aboutOf({ lab, startedAt, durationMs }: Head): string {
  const time = `${startedAt.slice(0, 19).replace('T', ' ')} UTC, ${seconds(durationMs)}`;
  if (lab === null) return time;
  const settings = Object.entries(lab.settings).map(
    ([key, value]) => `${key} ${value === '' ? 'empty' : value}`,
  );
  return `${versionsOf(lab)}; ${settings.join(', ')}. ${time}`;
}

export function logOf(result: Result, prefix: string): Markup | string {
  const nodes = result.record?.nodes ?? [];
  const rows = eventsOf(result).map(
    (
      { atMs, source, text },
      i,
    ) => html`<tr id="${prefix}e${i}" class="${nodes.includes(source) ? '' : 'own'}">
<td>${seconds(atMs)}<td>${source}<td>${text}</tr>\n`,
  );
  return rows.length === 0 ? '' : html`<table id="${prefix}log" class="log">${rows}</table>`;
}

function configurationOf({ lab }: Head): Markup | string {
  if (lab === null || lab.changes.length === 0) return '';
  const rows = lab.changes.map(
    ({ path, kind, reason }) => html`<tr><td><code>${path}</code><td>${kind}<td>${reason}</tr>\n`,
  );
  return html`<h2>Changes to the configuration</h2><table id="changes">${rows}</table>`;
}
