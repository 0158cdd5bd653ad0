package main

import "testing"

func TestSettingsAreDecimal(t *testing.T) {
	const text = "groups: 010\n"
	path := writeFile(t, text)
	for source, load := range map[string]func() (Config, error){
		"a variable": func() (Config, error) { return loadConfig(nil, []string{"LOCKD_GROUPS=010"}) },
		"the file":   func() (Config, error) { return loadConfig([]string{"--config", path}, nil) },
		"the file, for lockd init": func() (Config, error) {
			c, _, err := parseSettings(path, []byte(text))
			return c, err
		},
	} {
		if c, err := load(); err != nil || c.Cluster.GroupCount != 10 {
			t.Errorf("%s: got %d groups (error: %v), want 10", source, c.Cluster.GroupCount, err)
		}
	}
}
