// Sends each METHOD URL BODY of the arguments to 127.0.0.1, and prints the status.
import dns from 'node:dns';

const { lookup } = dns;
dns.lookup = (_name, options, done) => lookup('127.0.0.1', options, done);

function upgrade(url) {
  return new Promise((resolve) => {
    const socket = new WebSocket(url);
    socket.onerror = () => resolve('refused');
    socket.onopen = () => resolve(101);
  });
}

for (const args = process.argv.slice(2); args.length > 0;) {
  const [method, url, body] = args.splice(0, 3);
  if (url.startsWith('ws:')) console.log(await upgrade(url));
  else console.log((await fetch(url, { method, body: body || null })).status);
}
process.exit();
