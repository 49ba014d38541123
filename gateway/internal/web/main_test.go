package web

import (
	"testing"

	"dfs/internal/suite"
)

func TestMain(m *testing.M) {
	suite.Isolate()
	m.Run()
}
