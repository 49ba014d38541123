package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A pkg is a package that has tests.
type pkg struct {
	dir string // relative to the root of the module
	// binary is where the go command puts its tests. It cannot write two binaries with one name
	// into a directory, so this is "0/locks.test" for one package and "1/locks.test" for the next.
	binary string
	tests  []test
}

// A test is a function that a test binary can run: a test, a fuzz target, an example or a
// benchmark.
type test struct {
	name      string
	soaks     bool // it does more in the soak tier
	deferred  bool // CI skips it, or some of its subtests
	downloads bool // it needs the machine's network
}

// listPackages finds the tests of the module in the working directory, as they are with the given
// build flags. It reads their sources, so that only the selected packages need to be built.
func listPackages(ctx context.Context, flags ...string) ([]*pkg, error) {
	args := slices.Concat([]string{"list", "-find", "-json=ImportPath,TestGoFiles,XTestGoFiles"}, flags, []string{"./..."})
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	var all []*pkg
	named := map[string]int{}
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var listed struct {
			ImportPath                string
			TestGoFiles, XTestGoFiles []string
		}
		if err := d.Decode(&listed); err != nil {
			return nil, err
		}
		_, dir, _ := strings.Cut(listed.ImportPath, "/")
		var files []*ast.File
		for _, name := range slices.Concat(listed.TestGoFiles, listed.XTestGoFiles) {
			f, err := parser.ParseFile(token.NewFileSet(), filepath.Join(dir, name), nil, parser.ParseComments)
			if err != nil {
				return nil, err
			}
			files = append(files, f)
		}
		if name := path.Base(dir) + ".test"; len(files) > 0 {
			all = append(all, &pkg{dir, filepath.Join(strconv.Itoa(named[name]), name), testsOf(files)})
			named[name]++
		}
	}
	return all, nil
}

var testName = regexp.MustCompile(`^(Test|Fuzz|Benchmark)($|\P{Ll})`)

// testsOf returns the tests in the files of one package.
func testsOf(files []*ast.File) []test {
	var names []string
	uses := references{}
	for _, file := range files {
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok && f.Recv == nil {
				uses.add(f)
				if name := f.Name.Name; testName.MatchString(name) && name != "TestMain" {
					names = append(names, name)
				}
			}
		}
	}
	for _, e := range doc.Examples(files...) {
		if e.Output != "" || e.EmptyOutput { // the others are only compiled
			names = append(names, "Example"+e.Name)
		}
	}
	soaks := uses.reaching("suite.Soak", "suite.Soaking", "suite.Effort", "suite.Length", "suite.Seed", "suite.Seeds", "suite.SeedRange", "suite.Rand", "rapid.Check")
	deferred := uses.reaching("suite.Later")
	downloads := uses.reaching("suite.Downloads", "suite.Release", "suite.LastRelease")
	tests := make([]test, len(names))
	for i, name := range names {
		tests[i] = test{name, soaks[name], deferred[name], downloads[name]}
	}
	return tests
}

// references maps a function, or a name such as suite.Seed, to the functions that use it. It does
// not follow methods.
type references map[string][]string

func (r references) add(f *ast.FuncDecl) {
	use := func(name string) { r[name] = append(r[name], f.Name.Name) }
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.SelectorExpr:
			if x, ok := n.X.(*ast.Ident); ok {
				use(x.Name + "." + n.Sel.Name)
			}
		case *ast.CallExpr:
			if called, ok := n.Fun.(*ast.Ident); ok {
				use(called.Name)
			}
		}
		return true
	})
}

// reaching returns the functions that use one of the names, directly or through other functions.
func (r references) reaching(names ...string) map[string]bool {
	found := map[string]bool{}
	for ; len(names) > 0; names = names[1:] {
		if !found[names[0]] {
			found[names[0]] = true
			names = append(names, r[names[0]]...)
		}
	}
	return found
}
