# shellcheck shell=bash
# What .ci/run and .ci/soak share. A step NAME is a function step_NAME, which runs in the root of the repository.

cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit 1

# rapid would store a failing case in the source tree, and later runs would replay it in place of their seed.
export RAPID_NOFAILFILE=true

# The settings of a release. With any others, each dependency would be compiled once more for the package and the image.
GOFLAGS="$(go env GOFLAGS) -trimpath"
export GOFLAGS CGO_ENABLED=0 GOTOOLCHAIN=auto

logs=$(mktemp -d) || exit 1
trap 'rm -rf "$logs"' EXIT

# check_steps exits unless each argument names one of the steps in $all_steps. If the script takes a word in place of
# steps, $other_usage has it.
check_steps() {
  local name usage="$0 [step...]${other_usage:+, or $0 $other_usage}"
  for name in "$@"; do
    if [[ $name = -h || $name = --help ]]; then
      printf 'usage: %s\nThe steps are: %s\n' "$usage" "${all_steps[*]:?}"
      exit 0
    elif [[ " ${all_steps[*]:?} " != *" $name "* ]]; then
      printf 'usage: %s\nThere is no step "%s". The steps are: %s\n' "$usage" "$name" "${all_steps[*]}" >&2
      exit 2
    fi
  done
}

# run_step runs a step and records its outcome. The output appears in one piece when the step is over, because other
# steps may be running too.
run_step() {
  local name=$1 began=$SECONDS outcome=ok user system TIMEFORMAT='%0U %0S'
  printf -- '-- %s: started\n' "$name"
  if ! { time { ("step_$name") >"$logs/$name" 2>&1 </dev/null; }; } 2>"$logs/$name.times"; then
    outcome=FAILED
    # Repeated at the end, where people look for it.
    {
      printf '\n%s:\n' "$name"
      grep -E -A 8 'FAIL|panic:|DATA RACE' "$logs/$name" || tail -n 20 "$logs/$name"
    } | grep -v '^ok' | head -n 80 >>"$logs/failures"
  fi
  read -r user system <"$logs/$name.times"
  printf '%-12s %-6s %4d s, %4d s of CPU\n' "$name" "$outcome" $((SECONDS - began)) $((user + system)) |
    tee -a "$logs/summary" >"$logs/$name.outcome"
  flock "$logs/summary" cat <(printf '\n== %s\n' "$name") "$logs/$name" "$logs/$name.outcome"
  [ "$outcome" = ok ]
}

# finish prints the outcome of all steps, and exits with status 1 if any has failed.
finish() {
  [ ! -e "$logs/failures" ] || cat "$logs/failures"
  printf '\n'
  cat "$logs/summary"
  if [ -e "$logs/failures" ]; then
    printf 'FAILED after %d s\n' "$SECONDS"
    exit 1
  fi
  printf 'all checks passed in %d s\n' "$SECONDS"
  exit 0
}

# install_tools installs the Debian packages whose commands, Python modules or Java libraries are missing.
install_tools() {
  local tool missing=()
  for tool in protoc:protobuf-compiler promtool:prometheus make:make curl:curl openssl:openssl python3:python3 \
    man:man-db zsh:zsh fish:fish ip:iproute2 sqlite3:sqlite3 systemd-analyze:systemd systemd-nspawn:systemd-container \
    mmdebstrap:mmdebstrap chromium:chromium nginx:nginx haproxy:haproxy /usr/bin/flake8:flake8 /usr/bin/mypy:mypy \
    jq:jq shellcheck:shellcheck docker:docker.io docker-compose:docker-compose node:nodejs npm:npm \
    /usr/bin/tsc:node-typescript /usr/bin/eslint:eslint /usr/bin/gunicorn:gunicorn uwsgi-core:uwsgi-core \
    uwsgi_python3:uwsgi-plugin-python3 strace:strace pkill:procps ansible-playbook:ansible-core php:php-cli ruby:ruby \
    javac:default-jdk-headless prometheus-alertmanager:prometheus-alertmanager unzip:unzip busybox:busybox \
    mvn:maven checkstyle:checkstyle ssh:openssh-client /usr/sbin/sshd:openssh-server ksh:ksh mksh:mksh \
    /usr/sbin/pgbouncer:pgbouncer /usr/sbin/mariadbd:mariadb-server mariadb:mariadb-client less:less git:git \
    /usr/bin/esbuild:esbuild envsubst:gettext-base; do
    command -v "${tool%:*}" >/dev/null || missing+=("${tool#*:}")
  done
  for tool in consul tooz gevent fastapi uvicorn celery django pytest aiosqlite pymysql; do
    [ -d "/usr/lib/python3/dist-packages/$tool" ] || missing+=("python3-$tool")
  done
  for tool in libmaven-{compiler,install,jar,javadoc,resources,source}-plugin-java libsurefire-java junit5 \
    libgoogle-gson-java libspring-{aop,context,expression,transaction}-java php-laravel-framework; do
    [ "$(dpkg-query -Wf '${db:Status-Status}' "$tool" 2>/dev/null)" = installed ] || missing+=("$tool")
  done
  compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || missing+=(postgresql)
  python3 -c 'import ensurepip' 2>/dev/null || missing+=(python3-venv)
  if [ ${#missing[@]} -gt 0 ]; then
    printf 'installing %s\n' "${missing[*]}"
    apt-get update -qq || return 1
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq "${missing[@]}" >/dev/null || return 1
  fi
  bypass_python_shim || return 1
  unpack_node_types || return 1
  unpack_package python3-consul2 # tooz needs it, but it conflicts with python3-consul
}

# bypass_python_shim puts Python itself on the PATH. The tests start it very often, and the shim of a version manager can
# take ten times as long.
bypass_python_shim() {
  local python
  python=$(python3 -c 'import sys; print(sys.executable)') || return 1
  [ "$python" = "$(command -v python3)" ] || PATH=$(dirname "$python"):$PATH
}

# unpack_package puts the files of a Debian package under /opt/PACKAGE, unless they are there.
unpack_package() {
  [ ! -d "/opt/$1" ] || return 0
  printf 'unpacking %s\n' "$1"
  apt-get update -qq && (cd "$logs" && apt-get download -qq "$1") && dpkg-deb --extract "$logs/$1"_*.deb "/opt/$1"
}

# unpack_node_types puts the types of Node's API under /opt/node-types, unless they are there. Only Debian's own nodejs
# package has them, and it cannot be installed beside a nodejs from elsewhere.
unpack_node_types() {
  local version
  [ ! -d /opt/node-types/node ] || return 0
  printf 'unpacking the types of Node\n'
  apt-get update -qq || return 1
  version=$(apt-cache madison nodejs | awk '$3 ~ /dfsg/ { print $3; exit }')
  (cd "$logs" && apt-get download -qq "nodejs=$version" && dpkg-deb --extract nodejs_*.deb nodejs) || return 1
  mkdir -p /opt/node-types && cp -r "$logs/nodejs/usr/share/nodejs/@types/node" /opt/node-types/
}

# The suites under test/ that have steps of their own. They are named, so that tests in a new place run by default.
suites_with_steps='compat|compose|conformance|consul|e2e|grafana|kubernetes|lifetime|openapi|packaging|upgrade'

# test_files prints the test files outside those suites that have a line matching an expression.
test_files() { grep -rlE --include='*_test.go' "$1" . | grep -Ev "^\./test/($suites_with_steps)/"; }
# packages_of and tests_of read a list of test files. They print the packages, and a pattern for -run.
packages_of() { xargs dirname | sort -u; }
tests_of() { printf '^(%s)$' "$(xargs grep -hoP '^func \KTest\w+' | paste -sd '|')"; }

# These packages, and this test of sharding, take too long under the race detector for .ci/run. The soak has them.
# shellcheck disable=SC2034 # the scripts that source this file use them
long_race_packages='bench/load|cmd/lockd' long_race_test='^TestCertificatesAreRenewedUnderLoad$'

# race_tests runs "go test -race" with the given flags on the packages from its input.
#
# The race detector can crash in tests with synctest (https://go.dev/issue/78156, reported for Go 1.26 and not known to
# be fixed in 1.27). If that is all that went wrong in a package, the package is tested once more.
race_tests() {
  local packages crashed output=$logs/race.output
  # The detector needs cgo, but the programs that the tests build do not.
  local go_test=(env CGO_ENABLED=1 go test -race -count=1 -exec 'env CGO_ENABLED=0')
  mapfile -t packages
  "${go_test[@]}" "$@" "${packages[@]}" | tee "$output"
  [ "${PIPESTATUS[0]}" -ne 0 ] || return 0
  mapfile -t crashed < <(awk '
    /ThreadSanitizer: CHECK failed/ { crash = 1 }
    /^ *--- FAIL|DATA RACE/ { failure = 1 }
    /^(ok|FAIL) *\t/ { if ($1 == "FAIL" && crash && !failure) print $2; crash = failure = 0 }' "$output")
  [ ${#crashed[@]} -gt 0 ] && [ ${#crashed[@]} -eq "$(grep -c $'^FAIL\t' "$output")" ] || return 1
  "${go_test[@]}" "$@" "${crashed[@]}"
}
