package main

import (
	"strings"
	"testing"

	"lockd/internal/testing/manual"
)

func TestClientPackagesHaveTheVersionOfTheBinary(t *testing.T) {
	number := strings.TrimPrefix(version, "v")
	for path, want := range map[string]string{
		"package.json":                        `"version": "` + number + `"`,
		"client/js/package.json":              `"version": "` + number + `"`,
		"client/java/pom.xml":                 "<version>" + strings.Replace(number, "-dev", "-SNAPSHOT", 1) + "</version>",
		"client/python/src/lockd/__init__.py": `__version__ = "` + strings.Replace(number, "-dev", ".dev0", 1) + `"`,
	} {
		if !strings.Contains(manual.Read(t, path), want) {
			t.Errorf("%s does not contain %s", path, want)
		}
	}
}
