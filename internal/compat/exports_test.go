package compat

import (
	"slices"
	"strings"
	"testing"

	"dfs/internal/suite"
)

var topLevel = []string{"master", "chunkserver", "fusefs", "gateway", "testcluster"}

// TestExports does for the other top-level packages what TestAPI does for the SDK. TestProtocol
// covers the generated code of proto.
func TestExports(t *testing.T) {
	suite.NoRace(t)
	now := exports(t)
	for name, was := range kept(t, ".exports") {
		mustKeep(t, name, was, now)
	}
}

// exports returns the API of those packages. It leaves out what the SDK's API has already.
func exports(t *testing.T) facts {
	all, ofSDK := facts{}, apiOf(load(t, sdk))
	for _, pkg := range topLevel {
		for name, text := range apiOf(load(t, "dfs/"+pkg)) {
			if ofSDK[name] != text {
				all[pkg+": "+name] = text
			}
		}
	}
	return all
}

// TestSubpackages does the same for all further packages that another module can import.
func TestSubpackages(t *testing.T) {
	suite.NoRace(t)
	now := subpackages(t)
	for name, was := range kept(t, ".subpackages") {
		mustKeep(t, name, was, now)
	}
}

// subpackages returns the API of those packages. Many of them expose the same types, whose members
// it lists only once. It leaves out the members of internal types.
func subpackages(t *testing.T) facts {
	paths := strings.Fields(goList(t, "-f", `{{if and .GoFiles (ne .Name "main")}}{{.ImportPath}}{{end}}`, "dfs/..."))
	paths = slices.DeleteFunc(paths, func(path string) bool {
		isInternal := slices.Contains(strings.Split(path, "/"), "internal")
		return isInternal || path == sdk || strings.HasPrefix(path, "dfs/proto/") || slices.Contains(topLevel, strings.TrimPrefix(path, "dfs/"))
	})
	all := facts{}
	for _, pkg := range loadAll(t, paths...) {
		for name, text := range apiOf(pkg) {
			switch {
			case strings.Contains(name, "dfs/proto/"), strings.Contains(name, "/internal/"):
			case strings.Contains(name, "dfs/"): // A member has the path of its type.
				all[name] = text
			default:
				all[strings.TrimPrefix(pkg.Path(), "dfs/")+": "+name] = text
			}
		}
	}
	return all
}
