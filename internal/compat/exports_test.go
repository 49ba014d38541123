package compat

import (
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
