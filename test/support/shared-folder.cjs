// A preload that imitates a host's shared folder at SHARED_FOLDER, on Linux.
//
// Nothing there can be renamed while it, or a file in it, is open. That covers the Windows folders
// of WSL and Docker Desktop, where such a rename is refused or breaks the descriptor.

const fs = require('node:fs');
const { syncBuiltinESMExports } = require('node:module');
const { resolve } = require('node:path');

const { SHARED_FOLDER: folder } = process.env;

const isWithin = (path, directory) => `${path}/`.startsWith(`${directory}/`);
const failure = (code, text) => Object.assign(new Error(`${code}: ${text}`), { code });

function pathOf(fd) {
  try {
    return fs.readlinkSync(`/proc/self/fd/${fd}`);
  } catch {
    return '';
  }
}

function checkRename(from) {
  if (!isWithin(resolve(from), folder)) return;
  const paths = fs.readdirSync('/proc/self/fd').map(pathOf);
  const open = paths.find((path) => isWithin(path, resolve(from)));
  if (open !== undefined) throw failure('EACCES', `${from} is renamed while ${open} is open`);
}

const { renameSync } = fs;
const { rename } = fs.promises;
fs.renameSync = (from, to) => {
  checkRename(from);
  renameSync(from, to);
};
fs.promises.rename = async (from, to) => {
  checkRename(from);
  await rename(from, to);
};
syncBuiltinESMExports();
