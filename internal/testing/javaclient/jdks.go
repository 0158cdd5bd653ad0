package javaclient

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
)

// JDKsVariable lists the homes of further JDKs, separated as in PATH.
const JDKsVariable = "TEST_JDKS"

var majorVersion = regexp.MustCompile(`(?m)^JAVA_VERSION="(\d+)`)

// InstalledJDKs returns the command java of each major version in /usr/lib/jvm, JAVA_HOME and JDKsVariable.
func InstalledJDKs() (map[int]string, error) {
	homes, err := filepath.Glob("/usr/lib/jvm/[^.]*")
	if err != nil {
		return nil, err
	}
	commands := make(map[int]string)
	for _, home := range append(homes, filepath.SplitList(os.Getenv("JAVA_HOME"))...) {
		// Debian also keeps directories with only sources there.
		if err := addJDK(commands, home); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	for _, home := range filepath.SplitList(os.Getenv(JDKsVariable)) {
		if err := addJDK(commands, home); err != nil {
			return nil, fmt.Errorf("%s: %w", JDKsVariable, err)
		}
	}
	return commands, nil
}

func addJDK(commands map[int]string, home string) error {
	command := filepath.Join(home, "bin", "java")
	if _, err := os.Stat(command); err != nil {
		return err
	}
	release, err := os.ReadFile(filepath.Join(home, "release"))
	if err != nil {
		return err
	}
	match := majorVersion.FindSubmatch(release)
	if match == nil {
		return fmt.Errorf("the file release in %s names no version", home)
	}
	version, err := strconv.Atoi(string(match[1]))
	if err != nil {
		return err
	}
	commands[version] = command
	return nil
}
