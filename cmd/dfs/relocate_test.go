package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"dfs/cmd/dfs/internal/config"
	"dfs/internal/dfs"
)

func TestRelocateRewritesTheConfiguration(t *testing.T) {
	masters := []string{"10.0.0.1:7400", "B:7400", "[fd00::1]:7400"}
	for name, text := range map[string]string{
		"as init writes it":  config.GeneratedMark + "\ndir = \"/data\"\n",
		"without a last LF":  `dir = "/data"`,
		"relocated before":   "masters = [\"x:1\"]\ndeployment = \"0123456789ab\"\ndir = \"/data\"\n",
		"a list on lines":    "masters = [ # old ]\n  \"[fd00::9]:1\",\n  'y:2',\n] # gone\ndir = \"/data\"\n",
		"a string, capitals": "  MASTERS=\"x:1,y:2\"\ndir = \"/data\"\n",
		"from Windows":       "\ufeffmasters = [\"x:1\"]\r\ndir = \"/data\"\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			file := filepath.Join(r.env.DaemonDir, "master.toml")
			if err := os.MkdirAll(r.env.DaemonDir, 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
			want := string(dfs.DeploymentAt([]string{"b:7400", "[fd00::1]:7400", "10.0.0.1:7400"}))
			for range 2 {
				if code, out, errOut := r.run("relocate", "10.0.0.1,B", "fd00::1"); code != 0 || !strings.Contains(out, want) {
					t.Fatalf("exit %d\n%s%s", code, out, errOut)
				}
			}
			got, err := config.MasterSettingsIn(file)
			if err != nil || got.Dir != "/data" || got.Deployment != want || !slices.Equal(got.Masters, masters) {
				t.Errorf("%+v, %v", got, err)
			}
		})
	}
}

func TestRelocateWithNothingToChange(t *testing.T) {
	if code, _, errOut := newRig(t).run("relocate", "10.0.0.1"); code != 1 || !strings.Contains(errOut, "nothing to relocate") {
		t.Errorf("exit %d: %s", code, errOut)
	}
}
