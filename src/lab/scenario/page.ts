/** A scenario's result as one HTML page, without scripts or other files. */

import { seconds } from '../record.ts';
import { chartOf, eventsOf } from './chart.ts';
import { html, type Markup } from './markup.ts';
import { LABELS, type Result, summaryOf } from './result.ts';
import { STYLE } from './style.ts';

const POLICY = "default-src 'none'; style-src 'unsafe-inline'";

export function pageOf(result: Result): string {
  const { name, description, status, checks, record } = result;
  const rows = checks.map(
    (check) => html`<tr><td><b class="badge is-${check.status}">${LABELS[check.status]}</b>
<td><code>${check.text}</code><td>${check.observed}</tr>\n`,
  );
  return html`<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="${POLICY}">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>${LABELS[status]} ${name}</title>
<style>${{ markup: STYLE }}</style>
<header class="is-${status}"><h1>${LABELS[status]} ${name}</h1><p>${summaryOf(result)}</header>
<p class="note">${aboutOf(result)}
<table id="checks">${rows}</table>
${record === null ? '' : chartOf(result, record)}
${description === '' ? '' : html`<h2>Scenario</h2><p id="description">${description}`}
${logOf(result)}
${configurationOf(result)}
</html>
`.markup;
}

function aboutOf({ lab, startedAt, durationMs }: Result): string {
  const time = `${startedAt.slice(0, 19).replace('T', ' ')} UTC, ${seconds(durationMs)}`;
  if (lab === null) return time;
  const settings = Object.entries(lab.settings).map(([key, value]) => `${key} ${value}`);
  const { patroni, postgres } = lab.versions;
  return `Patroni ${patroni}, PostgreSQL ${postgres}; ${settings.join(', ')}. ${time}`;
}

function logOf(result: Result): Markup | string {
  const nodes = result.record?.nodes ?? [];
  const rows = eventsOf(result).map(
    (
      { atMs, source, text },
      i,
    ) => html`<tr id="e${i}" class="${nodes.includes(source) ? '' : 'own'}">
<td>${seconds(atMs)}<td>${source}<td>${text}</tr>\n`,
  );
  return rows.length === 0 ? '' : html`<h2>Messages</h2><table id="log">${rows}</table>`;
}

function configurationOf({ lab }: Result): Markup | string {
  if (lab === null || lab.changes.length === 0) return '';
  const rows = lab.changes.map(
    ({ path, kind, reason }) => html`<tr><td><code>${path}</code><td>${kind}<td>${reason}</tr>\n`,
  );
  return html`<h2>Changes to the configuration</h2><table id="changes">${rows}</table>`;
}
