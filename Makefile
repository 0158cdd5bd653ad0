# The build tags of tests that need more than Go; docs/testing.md describes them.
TAGS := docker,promtool,chaos,curl,upgrade,browser,systemd

# How long "make sim" tries new seeds, and "make lifetime" new faults.
FOR := 1m

.PHONY: run test lint lint-lifetime lint-compat sim lifetime ci

run:
	go run ./cmd/lockd

test:
	go test ./...

lint:
	@files=$$(gofmt -l .); test -z "$$files" || { echo "not formatted: $$files"; exit 1; }
	go vet ./...
	go vet -tags $(TAGS) ./...
	go tool staticcheck -tags $(TAGS) ./...

# test/lifetime is a module of its own, with a driver in Python. flake8 and mypy are Debian's.
lint-lifetime:
	go mod tidy -C test/lifetime -diff
	go vet -C test/lifetime ./...
	staticcheck=$$(go tool -n staticcheck) && cd test/lifetime && "$$staticcheck" ./...
	/usr/bin/flake8 --max-line-length 120 test/lifetime/driver.py
	MYPYPATH=client/python /usr/bin/mypy --strict --allow-untyped-calls --follow-imports silent \
		--cache-dir /dev/null test/lifetime/driver.py

lint-compat:
	go mod tidy -C test/compat -diff
	go vet -C test/compat -tags upgrade ./...
	staticcheck=$$(go tool -n staticcheck) && cd test/compat && "$$staticcheck" -tags upgrade ./...

sim:
	go test ./internal/testing/sim -run TestSeeds -sim.seed 0 -sim.for $(FOR) -v -count=1 -timeout 0

lifetime:
	go test -C test/lifetime -v -count=1 -timeout 0 . -lifetime.duration $(FOR)

ci:
	.ci/run
