#!/bin/sh
# Writes the Go client as a module without requirements, so that importing it raises none of a program's versions.
#
#   deploy/go-client.sh DIRECTORY
#
# A program uses it with "go mod edit -replace lockd=DIRECTORY". The module is named lockd too, so no import path
# changes. It lacks lockdtest, which needs the server. Run the script again to replace an earlier copy.
set -eu

# The client and all that it imports. Asking "go list" could download the server's toolchain.
packages='api client client/fence internal/batchstream internal/holderkind internal/holding internal/literal
  internal/longlease internal/redact internal/scheduled'
mark='// Written by deploy/go-client.sh. Do not edit.'

case $#:${1-} in
1:[!-]*) out=$1 ;;
*)
  echo "usage: $0 DIRECTORY" >&2
  exit 2
  ;;
esac
root=$(dirname "$0")/..
go_version=$(grep '^go ' "$root/go.mod")

mkdir -p "$out"
if grep -qsF "$mark" "$out/go.mod"; then
  rm -rf "${out:?}/api" "${out:?}/client" "${out:?}/internal" # a file that lockd has dropped would break the build
elif [ -n "$(ls -A "$out")" ]; then
  echo "$0: $out is neither empty nor an earlier copy of the client; name a new directory" >&2
  exit 1
fi

# The mark comes first, so that an interrupted copy can be replaced too.
printf '%s\n\nmodule lockd\n\n%s\n' "$mark" "$go_version" >"$out/go.mod"
for package in $packages; do
  mkdir -p "$out/$package"
  for file in "$root/$package"/*.go; do
    case $file in
    *_test.go) ;;
    *) cp "$file" "$out/$package" ;;
    esac
  done
done
cp "$root/api/openapi.yaml" "$out/api" # the package embeds it
