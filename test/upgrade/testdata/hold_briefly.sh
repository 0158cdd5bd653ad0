#!/bin/sh
# Runs a command line of lockd hold, and closes its input after its first line. Fails unless that reports a grant.
dir=$(mktemp -d) && mkfifo "$dir/input" || exit
trap 'rm -r "$dir"' EXIT
# shellcheck disable=SC2094 # the file is a named pipe
"$@" <"$dir/input" | {
  read -r event rest 3>"$dir/input"
  echo "$event $rest"
  cat
  [ "$event" = held ]
}
