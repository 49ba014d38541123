package client_test

import (
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"path/filepath"
	"strings"
	"testing"
)

// The comments of the large types list their calls by task. They must link to every call.
func TestCommentsListTheCalls(t *testing.T) {
	set := token.NewFileSet()
	var sources []*ast.File
	for _, name := range must[[]string](t)(filepath.Glob("*.go")) {
		if !strings.HasSuffix(name, "_test.go") {
			sources = append(sources, must[*ast.File](t)(parser.ParseFile(set, name, nil, parser.ParseComments)))
		}
	}
	for _, typ := range must[*doc.Package](t)(doc.NewFromFiles(set, sources, "dfs/client")).Types {
		if typ.Name != "Client" && typ.Name != "File" && typ.Name != "Admin" {
			continue
		}
		for _, m := range typ.Methods {
			if !strings.Contains(typ.Doc, "["+typ.Name+"."+m.Name+"]") {
				t.Errorf("the comment of %s does not list %s", typ.Name, m.Name)
			}
		}
	}
}
