// A preload that imitates a host's shared folder at SHARED_FOLDER, on Linux.
//
// With SHARED_FOLDER_SYNC_ERROR, syncing a directory there fails with that code, as it does with
// EINVAL in VirtualBox. Otherwise nothing there can be renamed while it, or a file in it, is open.
// That covers the Windows folders of WSL and Docker Desktop, where such a rename is refused or
// breaks the descriptor.

const fs = require('node:fs');
const { syncBuiltinESMExports } = require('node:module');
const { resolve } = require('node:path');

const { SHARED_FOLDER: folder, SHARED_FOLDER_SYNC_ERROR: syncError } = process.env;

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

if (syncError === undefined) {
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
} else {
  const { fsync } = fs;
  fs.fsync = (fd, done) => {
    if (!isWithin(pathOf(fd), folder) || !fs.fstatSync(fd).isDirectory()) fsync(fd, done);
    else process.nextTick(done, failure(syncError, 'fsync'));
  };
}
syncBuiltinESMExports();
