/** Renders the result of `check` as one self-contained HTML page without scripts. */

import { basename } from 'node:path';
import { chartOf } from '../../scenario/chart.ts';
import { html, type Markup } from '../../scenario/markup.ts';
import { badgeOf, checksOf, documentOf, logOf } from '../../scenario/page.ts';
import { COUNTED } from '../trials/findings.ts';
import type { Trial } from '../trials/trial.ts';
import type { Advice } from './advice.ts';
import {
  type Cell,
  caveatsOf,
  describeFile,
  findingsOf,
  HOW_TO_APPLY,
  labelled,
  namesIn,
  type Report,
  type Row,
  recommendationOf,
  summaryOf,
  tablesOf,
  termsOf,
} from './report.ts';

function listOf(title: string, items: readonly string[]): Markup | string {
  if (items.length === 0) return '';
  const id = title.toLowerCase().replace(' ', '-');
  const list = html`<ul id="${id}">${items.map((one) => html`<li>${one}`)}</ul>`;
  if (id !== 'not-tested') return html`<h2>${title}</h2>${list}`;
  return html`<h2>${title}</h2><details><summary>Show all ${items.length}</summary>${list}</details>`;
}

export function pageOf(report: Report): string {
  const { head, before, after, marks } = tablesOf(report);
  const trials = [...before, ...after].map(({ trial }) => trial);
  const idOf = (trial: Trial): string => `t${trials.indexOf(trial)}`;
  const cellOf = ({ text, isBad, marks: own }: Cell): Markup => {
    const links = own.map((mark) => html` <a href="#m${mark}">(${mark})</a>`);
    return html`<td><span class="${isBad ? 'bad' : ''}">${text}</span>${links}`;
  };
  const tableOf = (id: string, title: string, rows: readonly Row[]): Markup | string => {
    if (rows.length === 0) return '';
    const lines = rows.map(
      ({ trial, cells }) => html`<tr><td>${badgeOf(trial)}
<td><a href="#${idOf(trial)}" title="${trial.description}">${trial.name}</a>${cells.map(cellOf)}</tr>\n`,
    );
    return html`<section id="${id}"><h2>${title}</h2><div class="wide"><table class="grid">
<tr><td>${head.map((column) => html`<th>${column}`)}</tr>${lines}</table></div></section>`;
  };
  const body = html`<p id="sandbox">${report.sandbox?.text ?? ''}</p><p>${namesIn(report)}</p>
<section class="advice">${report.advice.length > 0 ? html`<h2>The change</h2>` : ''}
${recommendationOf(report).map((text) => html`<p>${text}</p>`)}${report.advice.map(changeOf)}</section>
${listOf('Findings', findingsOf(report))}
${tableOf('failures', 'As it is', before)}${tableOf('changed', 'With the change', after)}
${[...marks].map(([text, mark]) => html`<p class="mark" id="m${mark}">(${mark}) ${text}`)}
${caveatsOf(report).map(([title, items]) => listOf(title, items))}
${before.map(({ trial }) => sectionOf(trial, trial.name, idOf(trial)))}
${after.map(({ trial }) => sectionOf(trial, `${trial.name} with the change`, idOf(trial)))}`;
  return documentOf(labelled(report), summaryOf(report), body);
}

function changeOf({ diff, parts, file, command }: Advice): Markup {
  const terms = parts.map(
    (part) => html`<h3>${part.change}</h3>
<ul>${termsOf(part).map(([label, text]) => html`<li><b>${label}:</b> ${text}`)}</ul>`,
  );
  return html`<pre>${diff}</pre>${terms}
${file === undefined ? '' : html`<p>${describeFile(file)}</p>`}
${command === null ? '' : html`<p>${HOW_TO_APPLY}</p><pre>${command}</pre>`}`;
}

function sectionOf(trial: Trial, title: string, id: string): Markup {
  const { description, error, record, logs } = trial;
  return html`<section class="trial" id="${id}"><h2>${title}</h2>
<p>${description} <span class="bad">${error ?? ''}</span></p>${checksOf(trial, id)}
${record === null ? '' : chartOf(trial, record, id, COUNTED)}
<details><summary>Messages</summary><p class="note">Logs: ${basename(logs)}</p>
${logOf(trial, id)}</details></section>\n`;
}
