/** The result of `check` as one HTML page, without scripts or other files. */

import { basename } from 'node:path';
import { chartOf } from '../scenario/chart.ts';
import { html, type Markup } from '../scenario/markup.ts';
import { badgeOf, checksOf, documentOf, logOf } from '../scenario/page.ts';
import { type Cell, COLUMNS, type Report, type Row, summaryOf, tablesOf } from './report.ts';
import type { Trial } from './trial.ts';

export function pageOf(report: Report): string {
  const { rows, changes, notes, rest } = tablesOf(report);
  const titles = new Map(report.failures.map((trial) => [trial, trial.name]));
  for (const [i, { reruns, priceRuns }] of report.advice.entries()) {
    for (const one of [...reruns, ...priceRuns])
      titles.set(one, `${one.name} with change ${i + 1}`);
  }
  const idOf = (trial: Trial): string => `t${[...titles.keys()].indexOf(trial)}`;
  const cellOf = ({ text, isBad, marks }: Cell): Markup => {
    const links = marks.map((n) => html` <a href="#n${n}" title="${notes[n - 1] ?? ''}">${n}</a>`);
    return html`<td><span class="${isBad ? 'bad' : ''}">${text}</span><sup>${links}</sup>`;
  };
  const tableOf = (own: readonly Row[]): Markup | string => {
    if (own.length === 0) return '';
    const lines = own.map(
      ({ label, trial, cells }) => html`<tr><td>${badgeOf(trial.status)}
<td><a href="#${idOf(trial)}" title="${trial.description}">${label}</a>${cells.map(cellOf)}</tr>\n`,
    );
    const head = COLUMNS.map((column) => html`<th>${column}`);
    return html`<div class="wide"><table class="grid"><tr><td>${head}</tr>${lines}</table></div>`;
  };
  const advice = changes.map(
    ({ title, diff, reruns, price, priceRuns }) => html`<section class="advice"><h2>${title}</h2>
<pre>${diff}</pre>${tableOf(reruns)}<p><b>Price:</b> ${price}</p>${tableOf(priceRuns)}</section>\n`,
  );
  const body = html`<section id="failures">${tableOf(rows)}</section>
<ol class="note">${notes.map((note, i) => html`<li id="n${i + 1}">${note}`)}</ol>
${advice}<p>${rest}
<h2>Not tested</h2><ul id="not-tested">${report.notTested.map((text) => html`<li>${text}`)}</ul>
${[...titles].map(([trial, title]) => sectionOf(trial, title, idOf(trial)))}`;
  return documentOf(report, summaryOf(report), body);
}

function sectionOf(trial: Trial, title: string, id: string): Markup {
  const { description, error, record, logs } = trial;
  return html`<section class="trial" id="${id}"><h2>${title}</h2>
<p>${description} <span class="bad">${error ?? ''}</span></p>${checksOf(trial, id)}
${record === null ? '' : chartOf(trial, record, id)}
<details><summary>Messages</summary><p class="note">Logs: ${basename(logs)}</p>
${logOf(trial, id)}</details></section>\n`;
}
