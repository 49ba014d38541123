package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// bugVariable is the environment variable that names the bug to switch on.
const bugVariable = "PLANTED_BUG" // Tests keep variables that begin with DFS_ from their servers.

// A source is a file of the product, with the faulty variants of its functions.
type source struct {
	text     string
	file     *ast.File
	fset     *token.FileSet
	variants map[*ast.FuncDecl][]variant
}

// A variant is the body that a function has under one bug.
type variant struct{ bug, body string }

// writeOverlay writes the sources with all bugs into dir, and returns the file for the go command's
// flag -overlay. Each edited function begins with a branch to its faulty copy, so one build serves
// for any number of bugs.
func writeOverlay(root, dir string, bugs []bug) (string, error) {
	sources := map[string]*source{}
	var misfits []error
	for _, b := range bugs {
		for _, e := range b.edits() {
			name, function, _ := strings.Cut(e.In, " ")
			path := filepath.Join(root, name)
			if sources[path] == nil {
				s, err := readSource(path)
				if err != nil {
					return "", fmt.Errorf("%s: %w", b.name, err)
				}
				sources[path] = s
			}
			if err := sources[path].plant(b.name, function, e); err != nil {
				misfits = append(misfits, fmt.Errorf("%s: %w", b.name, err))
			}
		}
	}
	if len(misfits) > 0 {
		return "", errors.Join(misfits...)
	}
	texts := map[string]string{}
	for path, s := range sources {
		texts[path] = s.render(path)
		texts[filepath.Join(filepath.Dir(path), "planted_bug.go")] = fmt.Sprintf(
			"package %s\nimport \"os\"\nvar plantedBug = os.Getenv(%q)\n", s.file.Name, bugVariable)
	}
	replace := map[string]string{}
	for path, text := range texts {
		copied := filepath.Join(dir, fmt.Sprintf("%d.go", len(replace)))
		replace[path] = copied
		if err := os.WriteFile(copied, []byte(text), 0o644); err != nil {
			return "", err
		}
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	name := filepath.Join(dir, "overlay.json")
	return name, os.WriteFile(name, overlay, 0o644)
}

func readSource(path string) (*source, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	s := &source{text: string(text), fset: token.NewFileSet(), variants: map[*ast.FuncDecl][]variant{}}
	s.file, err = parser.ParseFile(s.fset, path, text, parser.SkipObjectResolution)
	return s, err
}

func (s *source) textOf(n ast.Node) string {
	return s.text[s.fset.Position(n.Pos()).Offset:s.fset.Position(n.End()).Offset]
}

// plant applies an edit to the bug's variant of a function. An empty name stands for any function.
func (s *source) plant(bug, function string, e edit) error {
	var edited *ast.FuncDecl
	places := 0
	for _, decl := range s.file.Decls {
		if f, ok := decl.(*ast.FuncDecl); ok && f.Body != nil && (function == "" || function == f.Name.Name) {
			if n := strings.Count(s.textOf(f.Body), e.Old); n > 0 {
				edited, places = f, places+n
			}
		}
	}
	if places != 1 {
		return fmt.Errorf("%q stands %d times in %s, and must stand there once", e.Old, places, e.In)
	}
	i := slices.IndexFunc(s.variants[edited], func(v variant) bool { return v.bug == bug })
	if i < 0 {
		i = len(s.variants[edited])
		s.variants[edited] = append(s.variants[edited], variant{bug, s.textOf(edited.Body)})
	}
	v := &s.variants[edited][i]
	v.body = strings.Replace(v.body, e.Old, e.New, 1)
	_, err := parser.ParseExpr("func() " + v.body)
	return err
}

// render returns the file with its variants. All statements keep their line numbers.
func (s *source) render(path string) string {
	var out strings.Builder
	copied := 0
	for _, decl := range s.file.Decls {
		f, _ := decl.(*ast.FuncDecl)
		for _, v := range s.variants[f] {
			start := s.fset.Position(f.Body.Lbrace + 1)
			out.WriteString(s.text[copied:start.Offset])
			copied = start.Offset
			call := "func() " + v.body + "(); return"
			if f.Type.Results != nil {
				call = "return func() " + s.textOf(f.Type.Results) + v.body + "()"
			}
			fmt.Fprintf(&out, "if plantedBug == %q { %s }; /*line %s:%d*/", v.bug, call, path, start.Line)
		}
	}
	return out.String() + s.text[copied:]
}
