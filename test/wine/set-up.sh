#!/bin/sh
# Builds the tests' Windows programs in a directory, and prepares $WINEPREFIX for them.
set -eu
dir=${1:?usage: set-up.sh DIRECTORY}
mkdir "$WINEPREFIX"

# The persistent server keeps wine's own processes running. Otherwise they would start with a test's program, and
# inherit its pipes. For the same reason, they write to a file here.
if ! { wineserver --persistent && wine wineboot --init && wine winecfg -v win10; } >"$dir/wine.log" 2>&1; then
  cat "$dir/wine.log"
  exit 1
fi

# Go needs ProcessPrng, which wine 8 lacks. This library has no code: it forwards the call to RtlGenRandom.
library=$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll
if [ ! -e "$library" ]; then
  printf 'LIBRARY bcryptprimitives\nEXPORTS\nProcessPrng = advapi32.SystemFunction036\n' >"$dir/prng.def"
  x86_64-w64-mingw32-as -o "$dir/empty.o" /dev/null
  x86_64-w64-mingw32-ld --shared --entry 0 -o "$library" "$dir/empty.o" "$dir/prng.def"
fi

GOOS=windows GOARCH=amd64 go build -o "$dir" lockd/cmd/lockd lockd/test/wine/job
