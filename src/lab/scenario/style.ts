/** The style sheet of a result's page. Bars have labels, so colour is never the only sign. */

export const STYLE = `
body { font: 15px/1.45 system-ui, sans-serif; color: #1c2430; background: #fff;
  max-width: 1200px; margin: 16px auto; padding: 0 16px; print-color-adjust: exact; }
header { padding: 12px 16px; border-radius: 6px; overflow-wrap: anywhere; }
header p { margin: 0; white-space: pre-wrap; }
h1 { margin: 0; font-size: 24px; }
h2 { margin: 24px 0 6px; font-size: 17px; }
table { border-collapse: collapse; }
td { padding: 3px 14px 3px 0; vertical-align: top; }
td:last-child, .note, #description { overflow-wrap: anywhere; }
.note { color: #566070; font-size: 13px; margin: 8px 0; }
.badge { display: block; padding: 1px 8px; border-radius: 4px; font-size: 13px;
  text-align: center; }
th { text-align: left; padding: 3px 14px 3px 0; }
ul.note { margin: 2px 0; padding-left: 18px; }
li { overflow-wrap: anywhere; }
.wide { overflow-x: auto; }
.grid tr { border-bottom: 1px solid #d5dae1; }
.grid td:last-child { overflow-wrap: normal; }
.bad { color: #c0212f; font-weight: 600; }
pre { background: #f3f5f8; padding: 8px 12px; overflow-x: auto; }
.advice pre { white-space: pre-wrap; overflow-wrap: anywhere; }
h3 { margin: 12px 0 2px; font-size: 15px; }
summary { cursor: pointer; }
.trial { border-top: 2px solid #566070; margin-top: 24px; }
.is-passed { background: #1a7441; color: #fff; }
.is-failed, .lost, .split { background: #c0212f; color: #fff; }
.is-conditional { background: #c9dcf7; }
.is-error, .is-unknown { background: #f4c24b; }

.chart { margin-top: 16px; border-bottom: 1px solid #d5dae1; }
.lane { display: grid; grid-template-columns: 64px 1fr; border-top: 1px solid #d5dae1;
  padding: 8px 0 4px; }
.lane h3 { margin: 0; font-size: 15px; }
.lane > div { display: grid; grid-template-columns: 56px 1fr; row-gap: 2px; font-size: 12px; }
.lane span { color: #566070; align-self: center; }
.track { position: relative; height: 20px;
  background: linear-gradient(90deg, #e3e7ec 1px, transparent 0) 0 0 / var(--tick) 100%; }
.track.role, .track.service { height: 26px; font-size: 13px; }
.track > * { position: absolute; }
.axis i { font-style: normal; color: #566070; padding-left: 4px; white-space: nowrap; }
.bar { height: 100%; min-width: 2px; display: flex; align-items: center; text-indent: 5px;
  overflow: hidden; white-space: nowrap; }
.marks { height: 14px; }
.marks a { top: 3px; width: 8px; height: 8px; margin-left: -4px; border-radius: 50%;
  background: #566070; }
.marks a:hover, .marks a:focus { background: #000; outline: 2px solid #000; }
.key { display: inline-block; width: 11px; height: 11px; margin: 0 4px -1px 10px; }
.primary { background: #1f5bb5; color: #fff; }
.replica { background: #c9dcf7; }
.detached { background: repeating-linear-gradient(135deg, #c9dcf7 0 5px, #f2f6fc 0 10px); }
.down { background: #59616d; color: #fff; }
.unresponsive { background: #b9bfc8; }
.unknown { background: repeating-linear-gradient(135deg, #f4c24b 0 5px, #fff 0 10px); }
.kept, .available { background: #bfe5cb; }
.failed, .outage { background: #f59b42; }
.pending { background: #fbe7a8; }
.lost, .split, .outage { font-weight: 600; }
.bar.fault { background: #6b3fa0; color: #fff; }

.log { font: 13px/1.35 ui-monospace, monospace; width: 100%; }
.log td { padding-block: 1px; white-space: nowrap; }
.log td:first-child { text-align: right; color: #566070; }
.log td:last-child { white-space: pre-wrap; width: 100%; }
.log .own { background: #f1edf7; }
.log :target { background: #fbe7a8; }
`;
