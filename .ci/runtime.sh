# shellcheck shell=bash
# Chooses what a stage runs the product on, for .ci/stage. Stages overlap, hence the locks.

# use_node oldest|pinned|newest: the oldest that package.json allows, that of the packages, or npm's
# latest.
use_node() {
  local package version prefix
  package=node-$(node -p 'process.platform + "-" + process.arch')
  case $1 in
    oldest) version=$(node -p 'require("./package.json").engines.node.match(/[\d.]+/)[0]') ;;
    pinned) version=$(node -p 'require("./packaging/node.json").version') ;;
    newest) version=$(download npm view "$package" version) ;;
  esac
  prefix=$CACHE/etcd-node-node-$version
  mkdir -p "$prefix"
  {
    flock 9
    [ -x "$prefix/node_modules/.bin/node" ] ||
      download npm install --no-audit --no-fund --prefix "$prefix" "$package@$version"
  } 9>"$prefix.lock"
  PATH=$prefix/node_modules/$package/bin:$PATH
  node --version | grep -xF "v$version"
}

# test/support/shipped.ts passes these on to the programs that get no other variables.
use_shipped_settings() { export MALLOC_ARENA_MAX=1 NODE_OPTIONS=--max-semi-space-size=8; }

# Makes the archive of the current build, unless it exists, and unpacks it into TEST_ARCHIVE.
use_archive() {
  local digest
  digest=$(find dist packaging scripts docs/patroni/scenarios package-lock.json -type f -exec sha256sum {} + |
    LC_ALL=C sort | sha256sum)
  export TEST_ARCHIVE=$PWD/node_modules/.cache/archive
  mkdir -p "$TEST_ARCHIVE"
  {
    flock 9
    if ! grep -qsxF "$digest" "$TEST_ARCHIVE/digest"; then
      find "$TEST_ARCHIVE" -mindepth 1 -delete
      node scripts/package.mjs --only archive --arch "$(node -p process.arch)" --out "$TEST_ARCHIVE"
      tar -xzf "$TEST_ARCHIVE"/*.tar.gz -C "$TEST_ARCHIVE" --strip-components 1
      echo "$digest" >"$TEST_ARCHIVE/digest"
    fi
  } 9>"$TEST_ARCHIVE.lock"
}
