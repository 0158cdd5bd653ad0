# The build tags of tests; docs/design/testing.md describes them.
TAGS := slow,soak,python,tools,root,docker,promtool,chaos,curl,upgrade,browser,systemd,conformance,wine,maven

# The Go modules. Suites with dependencies of their own have their own.
MODULES := . $(patsubst %/go.mod,%,$(wildcard bench/*/go.mod test/*/go.mod))

# FOR sets the length of soak, sim and lifetime, such as FOR=1h. STEPS="a b" selects steps of ci and soak.

# As in a release. The race detector needs cgo, so the scripts in .ci turn it on for that.
export CGO_ENABLED := 0

.PHONY: run test generate docs lint lint-windows lint-scripts lint-java test-java ci soak sim lifetime

run:
	go run ./cmd/lockd

test:
	go test ./...

BIN ?= $(CURDIR)/bin

generate:
	GOBIN=$(BIN) go install tool
	PATH="$(BIN):$$PATH" go generate ./...

# Writes the generated tables of the manual, the chart's alerts and deploy/kubernetes. One package at a time, because
# several can write to one page, and in the order of their names, because test/kubernetes reads what test/docs writes.
docs:
	for package in $$(grep -rl --include='*_test.go' '^func TestGenerated' . | xargs dirname | sort -u); do \
		UPDATE_DOCS=1 go test -C $$package -count=1 -run ^TestGenerated || exit 1; \
	done

lint: lint-windows
	@files=$$(gofmt -l .) && test -z "$$files" || { echo "not formatted: $$files"; exit 1; }
	go vet ./...
	@staticcheck=$$(go tool -n staticcheck) && for module in $(MODULES); do \
		echo "go mod tidy, go vet and staticcheck in $$module"; \
		(cd $$module && go mod tidy -diff && go vet -tags $(TAGS) ./... && "$$staticcheck" -tags $(TAGS) ./...) || exit 1; \
	done

# Vets the product, with all of our packages that it imports. The tests do not compile for Windows.
lint-windows:
	go run -exec 'env GOOS=windows GOARCH=amd64' ./test/internal/crossvet -test=false \
		$$(GOOS=windows go list -deps ./cmd/lockd ./client/... | grep '^lockd/')

# All Python files except lockd.py and its modules, whose stub is checked in their place. Tests need no types.
PYTHON_FILES = $(filter-out client/python/lockd.py client/python/src/%, \
	$(shell find $(wildcard */) -name '*.py' -o -name '*.pyi'))
PYTHON_SOURCE = $(foreach file,$(filter-out %_test.py,$(PYTHON_FILES)),$(if $(findstring /testdata/,$(file)),,$(file)))

# The linters are Debian's.
lint-scripts:
	shellcheck --external-sources .ci/run .ci/soak .ci/steps.sh .ci/as-stranger deploy/with-lock deploy/run-job \
		deploy/go-client.sh test/wine/set-up.sh
	/usr/bin/flake8 --max-line-length 120 $(PYTHON_FILES)
	/usr/bin/mypy --strict --python-version 3.8 --cache-dir /dev/null $(PYTHON_SOURCE)
	NODE_PATH=/usr/share/nodejs /usr/bin/eslint --config client/js/.eslintrc.json client/js test/internal/adapter \
		test/lifetime/testdata test/e2e/testdata/nights
	/usr/bin/tsc --strict --project client/js --typeRoots /opt/node-types
	/usr/bin/tsc --strict --noEmit --allowJs --checkJs --skipLibCheck --target es2022 --lib es2022 --module commonjs \
		--typeRoots /opt/node-types test/internal/adapter/*.js

lint-java:
	checkstyle -c client/java/checkstyle.xml $$(find $(wildcard */) -name '*.java' -not -path '*/target/*')

# The JUnit tests, with Debian's packages in place of Maven Central. TEST=CloseTest selects a class.
test-java:
	mvn --batch-mode --no-transfer-progress -f client/java --settings client/java/debian-settings.xml \
		-Dmaven.repo.local="$(CURDIR)/client/java/target/repository" $(if $(TEST),-Dtest='$(TEST)') test

ci:
	.ci/run $(STEPS)

soak:
	FOR=$(FOR) .ci/soak $(STEPS)

sim:
	go test ./test/internal/sim -run TestSeeds -sim.seed 0 -sim.for $(or $(FOR),1m) -v -count=1 -timeout 0

lifetime:
	FOR=$(FOR) .ci/soak lifetime
