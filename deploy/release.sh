#!/usr/bin/env bash
# Builds the files of a release: binaries, Debian packages, an archive of deploy and docs, and their checksums.
#
#   deploy/release.sh DIRECTORY [GOOS/GOARCH...]
#
# The same commit and the same version of Go give the same files. A package needs dpkg-deb.
set -euo pipefail
umask 022
out=$(realpath "${1:?usage: deploy/release.sh DIRECTORY [GOOS/GOARCH...]}")
shift
[ $# -gt 0 ] || set -- linux/amd64 linux/arm64 darwin/arm64 windows/amd64
cd "$(dirname "$0")/.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

export CGO_ENABLED=0
# Use at least the patched toolchain that go.mod names, even if Go is set up to ignore it.
export GOTOOLCHAIN=auto
# A newer patch release will do, but not a newer line of Go: Pebble's dependency cockroachdb/swiss uses the runtime's
# internals, and refuses to build with a line that it does not know.
toolchain=$(sed -n 's/^toolchain //p' go.mod)
selected=$(go env GOVERSION)
[[ $selected == "${toolchain%.*}".* ]] || GOTOOLCHAIN=$toolchain
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
export SOURCE_DATE_EPOCH

# Stack traces work without the debug information that -s -w omits. The linker cannot drop unused methods, because the
# templates of the web pages call methods by name.
build() { # output
  go build -trimpath -ldflags="-s -w" -o "$1" ./cmd/lockd
}

package() { # binary, architecture
  local root=$work/$2
  install -D "$1" "$root/usr/bin/lockd"
  install -Dm644 -t "$root/usr/share/man/man1" "$work"/man/*
  install -Dm644 "$work/bash" "$root/usr/share/bash-completion/completions/lockd"
  install -Dm644 "$work/zsh" "$root/usr/share/zsh/vendor-completions/_lockd"
  install -Dm644 "$work/fish" "$root/usr/share/fish/vendor_completions.d/lockd.fish"
  install -Dm644 "$work/changelog.gz" "$root/usr/share/doc/lockd/changelog.gz"
  install -Dm644 -t "$root/usr/share/lockd" deploy/{lockd.rules.yml,lockd.locks.rules.yml,grafana/lockd.json}
  install -Dm755 -t "$root/usr/share/lockd" deploy/{with-lock,run-job}
  install -Dm644 -t "$root/usr/share/lockd/proxies" deploy/proxies/*
  # Prometheus serves the runbook and the pages to which it links. Minimal systems discard /usr/share/doc.
  install -Dm644 -t "$root/usr/share/lockd/docs" docs/runbook.html docs/*.md
  install -Dm644 -t "$root/usr/share/lockd/docs/examples" docs/examples/*
  install -Dm644 -t "$root/lib/systemd/system" deploy/lockd.service
  install -Dm644 deploy/debian/lockd.preset "$root/lib/systemd/system-preset/80-lockd.preset"
  install -Dm644 deploy/debian/sysusers.conf "$root/usr/lib/sysusers.d/lockd.conf"
  install -Dm640 -t "$root/etc/lockd" deploy/debian/lockd.yaml
  install -D -t "$root/DEBIAN" deploy/debian/{postinst,prerm,postrm}
  echo /etc/lockd/lockd.yaml >"$root/DEBIAN/conffiles"
  sed "s/@VERSION@/$version/; s/@ARCHITECTURE@/$2/" deploy/debian/control >"$root/DEBIAN/control"
  dpkg-deb --root-owner-group --build "$root" "$out/lockd_${version}_$2.deb"
}

# The man pages and completions come from a binary that runs here.
build "$work/lockd"
version=$("$work/lockd" version | sed 's/^lockd v\([^ ]*\) .*/\1/; s/-/~/')
mkdir -p "$out" "$work/man"
"$work/lockd" man "$work/man"
gzip -9n "$work"/man/*
gzip -9nc CHANGELOG.md >"$work/changelog.gz"
for shell in bash zsh fish; do
  "$work/lockd" completion $shell >"$work/$shell"
done

for target; do
  system=${target%/*} architecture=${target#*/}
  binary=$out/lockd_${version}_${system}_$architecture
  [ "$system" != windows ] || binary+=.exe
  GOOS=$system GOARCH=$architecture build "$binary"
  [ "$system" != linux ] || package "$binary" "$architecture"
done
git archive --prefix="lockd_$version/" --output="$out/lockd_${version}_deploy.tar.gz" HEAD deploy docs
cd "$out"
sha256sum lockd_* >SHA256SUMS
